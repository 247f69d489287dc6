/** Returns an environment variable. Throws if the variable is empty and has no default. */
export function setting(name: string, fallback?: string): string {
  const value = process.env[name]?.trim() ?? ''
  if (value !== '') return value
  if (fallback !== undefined) return fallback
  throw new Error(`Set the environment variable ${name}. README.md lists the settings.`)
}
