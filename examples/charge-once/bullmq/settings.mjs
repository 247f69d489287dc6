// Reads the settings from the environment.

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

export const DATABASE_URL = setting('DATABASE_URL')
export const REDIS_URL = setting('REDIS_URL')
export const BROKER_URL = setting('BROKER_URL', REDIS_URL)
export const STRIPE_API_KEY = setting('STRIPE_API_KEY', '')
// Without a key, the provider is the local stand-in.
export const STRIPE_API_URL = setting(
  'STRIPE_API_URL',
  STRIPE_API_KEY ? 'https://api.stripe.com' : 'http://127.0.0.1:12111',
)
