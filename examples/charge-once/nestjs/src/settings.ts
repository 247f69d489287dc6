import { Logger } from '@nestjs/common'

/** Returns an environment variable. Throws if the variable is empty and has no default. */
export function setting(name: string, fallback?: string): string {
  const value = process.env[name]?.trim() ?? ''
  if (value !== '') return value
  if (fallback !== undefined) return fallback
  throw new Error(`Set the environment variable ${name}. README.md lists the settings.`)
}

/** Returns a URL. Throws if it is invalid, because a library's error could print the password. */
export function urlSetting(name: string, fallback?: string): string {
  const value = setting(name, fallback)
  if (/^[a-z]+:\/\/(([\w.~!$&*+,;=:-]|%[0-9a-fA-F]{2})*@)?[^@]*$/.test(value)) return value
  throw new Error(`${name} must be a URL without quotes, with a percent-encoded password.`)
}

/** Logs only an error's message, because the properties of a Redis error can contain the password. */
export function logError({ message, code }: NodeJS.ErrnoException): void {
  Logger.error(message || code)
}
