// Reads the settings from the environment, and keeps their passwords out of the log.

/**
 * Returns an environment variable. Exits if the variable is empty and has no default.
 * @param {string} name
 * @param {string} [fallback]
 */
export function setting(name, fallback) {
  const value = process.env[name]?.trim() || fallback
  if (value !== undefined) return value
  console.error(`Set the environment variable ${name}. README.md lists the settings.`)
  process.exit(1)
}

/**
 * Returns a URL. Exits if it is invalid, because a library's error could print the password.
 * @param {string} name
 * @param {string} [fallback]
 */
function urlSetting(name, fallback) {
  const value = setting(name, fallback)
  if (/^[a-z]+:\/\/(([\w.~!$&*+,;=:-]|%[0-9a-fA-F]{2})*@)?[^@]*$/.test(value)) return value
  console.error(`${name} must be a URL without quotes, with a percent-encoded password.`)
  process.exit(1)
}

/**
 * Logs only an error's message, because the properties of a Redis error can contain the password.
 * @param {unknown} error
 */
export function logError(error) {
  const { message, code } = /** @type {NodeJS.ErrnoException} */ (error)
  console.error(message || code)
}

export const DATABASE_URL = urlSetting('DATABASE_URL')
export const REDIS_URL = urlSetting('REDIS_URL')
export const BROKER_URL = urlSetting('BROKER_URL', REDIS_URL)
export const STRIPE_API_KEY = setting('STRIPE_API_KEY', '')
// Without a key, the provider is the local stand-in.
export const STRIPE_API_URL = setting(
  'STRIPE_API_URL',
  STRIPE_API_KEY ? 'https://api.stripe.com' : 'http://127.0.0.1:12111',
)
