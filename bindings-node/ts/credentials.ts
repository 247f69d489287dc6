/**
 * Calls the application's `credentials` function when the engine needs to authenticate a connection.
 *
 * Errors from that function may contain secrets, so only their class name is ever reported.
 */

import type { NativeAsked } from '../native/index.js'
import { errorOf, QuorlockError } from './errors.js'
import * as input from './input.js'

/** The argument of a {@link CredentialsProvider}. */
export interface CredentialsRequest {
  /** The node's URL, without user and password. For a Redis Cluster, it is the address of the individual server. */
  readonly node: string
  /** True if the server rejected the previous credentials. Bypass your cache in that case. */
  readonly wasRefused: boolean
}

/** The credentials for one connection. */
export interface Credentials {
  /** The ACL user. Default: the user in the node's URL. */
  readonly user?: string | undefined
  /** The password or authentication token. */
  readonly password?: string | undefined
  /** Not supported: use `user`. */
  readonly username?: never
  /**
   * How long the credentials remain valid, in milliseconds. Before they expire, the provider is called again and the
   * connection re-authenticates.
   */
  readonly validForMs?: number | undefined
  /** A TLS client certificate in PEM format. Requires `keyPem`. */
  readonly certPem?: string | undefined
  /** The private key of `certPem`, in PEM format. */
  readonly keyPem?: string | undefined
}

/**
 * A function that returns the credentials for a connection, for example a short-lived cloud token.
 *
 * ```ts
 * const client = new Client(nodes, {
 *   credentials: async () => ({ user: 'app', password: await fetchToken(), validForMs: 900_000 }),
 * })
 * ```
 */
export type CredentialsProvider = (
  request: CredentialsRequest,
) => Credentials | PromiseLike<Credentials>

const CREDENTIALS: ReadonlySet<string> = new Set([
  'user',
  'password',
  'validForMs',
  'certPem',
  'keyPem',
])

/**
 * Calls `provider` and passes its result to the engine. Returns `null` on success, or the reason for the failure. After
 * a failure, the engine retries the connection. Calls that fail meanwhile include the reason in their errors.
 */
export async function provideCredentials(
  provider: CredentialsProvider,
  request: NativeAsked,
): Promise<string | null> {
  let reason: string
  try {
    const credentials = await provider({ node: request.node(), wasRefused: request.wasRefused() })
    reason = submit(request, credentials)
  } catch (error) {
    // The error's message may contain a secret.
    reason = `the function failed with ${safeClassName(error)}`
  }
  if (reason === '') return null
  request.fail(reason)
  return reason
}

/**
 * Validates `credentials` and passes them to the engine. Returns the reason if they are invalid, and `''` otherwise.
 */
function submit(request: NativeAsked, credentials: Credentials): string {
  if (
    typeof credentials !== 'object' ||
    (credentials as unknown) === null ||
    Array.isArray(credentials)
  ) {
    return `the function's result must be an object, but is ${input.kind(credentials)}`
  }
  try {
    const given = input.options('options', credentials, CREDENTIALS)
    const failure = request.give({
      user: input.optionalString('user', given.user),
      password: input.optionalString('password', given.password),
      validForMs: input.optionalNumber('valid_for_ms', given.validForMs),
      certPem: input.optionalString('cert_pem', given.certPem),
      keyPem: input.optionalString('key_pem', given.keyPem),
    })
    if (failure !== null) throw errorOf(failure)
    return ''
  } catch (error) {
    if (error instanceof QuorlockError)
      return `the function returned invalid credentials: ${error.message}`
    throw error
  }
}

/** Returns the error's class name if it consists only of letters, so that it is unlikely to be a secret. */
function safeClassName(error: unknown): string {
  const name = error instanceof Error ? error.name : typeof error
  return /^[A-Za-z]{1,64}$/.test(name) ? name : 'an error'
}
