// Builds and parses an attempt's name, which is its lock's name and its idempotency key.

import type { Attempt } from './payment.entity.js'

const PREFIX = 'payment:' // tools/resolve.py needs the same prefix.

export const nameOf = ({ id, attempt }: Attempt): string => `${PREFIX}${id}:${attempt}`

/** Returns the payment's ID and the attempt. PostgreSQL converts the ID to its column's type. */
export function parseName(name: string): Attempt | undefined {
  const match = name.startsWith(PREFIX) && /^(.+):(\d+)$/.exec(name.slice(PREFIX.length))
  return match ? { id: match[1], attempt: Number(match[2]) } : undefined
}
