/** Builds Quorlock's node URLs from the parts that a Redis client is configured with. */
import type { CredentialsProvider } from '../credentials.js'
import { invalid, type QuorlockError } from '../errors.js'
import type { TlsSettings } from './tls.js'

/** The options of a Redis client. They come from JavaScript, so no type is assumed. */
export type Options = Readonly<Record<string, unknown>>

/** One Redis client's connection settings, in Quorlock's terms. */
export interface Connection {
  readonly url: string
  readonly keyPrefix: string
  /** `undefined` for a connection without TLS, and for a client that was given as a URL. */
  readonly trust?: TlsSettings | undefined
  readonly connectTimeoutMs?: number | undefined
  readonly commandTimeoutMs?: number | undefined
  readonly credentials?: CredentialsProvider | undefined
}

/** The parts of the URL of a single server. */
export interface Server {
  readonly host: unknown
  readonly port: unknown
  readonly path: unknown
  readonly user: unknown
  readonly password: unknown
  readonly db: unknown
  readonly trust: TlsSettings | undefined
}

/** Returns the error for a setting that Quorlock's connections cannot apply. Never includes the value. */
export function unsupported(field: string, setting: string, reason: string): QuorlockError {
  return invalid(field, `the setting ${setting} is not supported: ${reason}`)
}

/** Throws for the first of `reasons` that is set in `options`. `path` precedes its name in the message. */
export function rejectSettings(
  field: string,
  path: string,
  options: Options,
  reasons: Readonly<Record<string, string>>,
): void {
  for (const [name, reason] of Object.entries(reasons)) {
    if (isSet(options[name])) throw unsupported(field, path + name, reason)
  }
}

/** Returns false for the values that mean "off" or "default": falsy values, `[]` and `{}`. */
export function isSet(value: unknown): boolean {
  if (!value) return false
  const isCollection = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype
  return !isCollection || Object.keys(value).length > 0
}

/** Returns `value` if it is an object, and an empty object otherwise. */
export function optionsOf(value: unknown): Options {
  return typeof value === 'object' && value !== null ? (value as Options) : {}
}

/** Returns a string, number or UTF-8 buffer as a string. A missing value becomes `''`. */
export function textOf(field: string, setting: string, value: unknown): string {
  if (value === undefined || value === null || value === false) return ''
  if (typeof value === 'number') return String(value)
  if (typeof value === 'string' && value.isWellFormed()) return value
  if (Buffer.isBuffer(value) && Buffer.from(value.toString()).equals(value)) return value.toString()
  throw invalid(field, `the setting ${setting} must be a valid UTF-8 string`)
}

/** Returns a timeout in whole milliseconds, or `undefined` if none is set. */
export function timeoutOf(value: unknown): number | undefined {
  const ms = Math.ceil(Number(value))
  return ms > 0 ? ms : undefined
}

/** Returns the URL of a server that is reached by TCP or by a Unix socket. */
export function serverUrl(field: string, server: Server): string {
  const { trust } = server
  const db = databaseOf(field, server.db)
  const path = textOf(field, 'path', server.path)
  if (path === '') {
    const authority = userInfoOf(field, server) + hostOf(field, server, 6379)
    const query = queryOf({ tls_server_name: trust?.serverName })
    return `${schemeOf(trust)}://${authority}/${db}${query}`
  }
  if (trust !== undefined) throw unsupported(field, 'tls', 'TLS is not available on a Unix socket')
  const query = queryOf({
    db: String(db),
    user: textOf(field, 'username', server.user),
    password: textOf(field, 'password', server.password),
  })
  return `unix://${path.split('/').map(encodeURIComponent).join('/')}${query}`
}

export function schemeOf(trust: TlsSettings | undefined): string {
  return trust === undefined ? 'redis' : 'rediss'
}

export function databaseOf(field: string, value: unknown): number {
  const db = Number(value ?? 0)
  if (Number.isInteger(db) && db >= 0) return db
  throw invalid(field, 'the setting db must be a database number')
}

/** Returns `host:port`. */
export function hostOf(
  field: string,
  { host, port }: { readonly host?: unknown; readonly port?: unknown },
  defaultPort: number,
): string {
  const name = textOf(field, 'host', host).replace(/^\[|\]$/g, '') || '127.0.0.1'
  // These characters would turn a part of the host into a login, a database or another node.
  if (/[\s,;|@/?#]/.test(name)) {
    throw invalid(field, 'the setting host must be one host name or IP address')
  }
  const number = Number(textOf(field, 'port', port) || defaultPort)
  if (!Number.isInteger(number)) throw invalid(field, 'the setting port must be a port number')
  return `${name.includes(':') ? `[${name}]` : name}:${number}`
}

/** Returns `user:password@`, or `''` if there are no credentials. */
export function userInfoOf(field: string, login: Pick<Server, 'user' | 'password'>): string {
  const user = encodeURIComponent(textOf(field, 'username', login.user))
  const password = encodeURIComponent(textOf(field, 'password', login.password))
  if (password === '' && (user === '' || user === 'default')) return ''
  return `${user}:${password}@`
}

/** Returns `?name=value&...` for the values that are not empty. */
export function queryOf(values: Record<string, string | undefined>): string {
  const pairs = Object.entries(values).flatMap(([name, value]) =>
    value === undefined || value === '' ? [] : [`${name}=${encodeURIComponent(value)}`],
  )
  return pairs.length === 0 ? '' : `?${pairs.join('&')}`
}
