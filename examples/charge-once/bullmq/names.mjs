// Builds and parses an attempt's name, which is its lock's name and its idempotency key.

const PREFIX = 'payment:' // tools/resolve.py needs the same prefix.

/** @param {import('./database.mjs').Attempt} attempt */
export const nameOf = ({ id, attempt }) => `${PREFIX}${id}:${attempt}`

/**
 * Returns the payment's ID and the attempt. PostgreSQL converts the ID to its column's type.
 * @param {string} name
 */
export function parseName(name) {
  const match = name.startsWith(PREFIX) && /^(.+):(\d+)$/.exec(name.slice(PREFIX.length))
  return match ? { id: match[1], attempt: Number(match[2]) } : undefined
}
