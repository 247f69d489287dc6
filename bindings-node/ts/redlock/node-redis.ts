/** Reads the connection settings of a node-redis client: version 4 and later, and version 3. */
import type { CredentialsProvider } from '../credentials.js'
import {
  isSet,
  optionsOf,
  rejectSettings,
  serverUrl,
  textOf,
  timeoutOf,
  unsupported,
  type Connection,
  type Options,
} from '../redis-clients/address.js'
import { tlsSettingsOf, UNSUPPORTED_SOCKET } from '../redis-clients/tls.js'

/** Returns the settings of a client of version 4 or later. `selected` is its current database, if that is known. */
export function nodeRedisConnection(
  field: string,
  client: Options,
  selected: number | undefined,
): Connection {
  const options = optionsOf(client.options)
  const socket = optionsOf(options.socket)
  rejectSettings(field, '', options, {
    prefix:
      'node-redis 4 and later ignore this setting. Remove it, or use keyPrefix in all processes',
  })
  rejectSettings(field, 'socket.', socket, UNSUPPORTED_SOCKET)
  const trust = tlsSettingsOf(field, 'socket', socket.tls === true && socket)
  const { host, port, path } = socket
  const login = { user: options.username, password: options.password }
  const db = selected ?? options.database
  // Versions without key prefixes lack `_keyPrefix` and ignore the option.
  if (isSet(options.keyPrefix) && 'sendCommand' in client && !('_keyPrefix' in client)) {
    throw unsupported(
      field,
      'keyPrefix',
      'this version of node-redis ignores this setting. Remove it',
    )
  }
  return {
    url: serverUrl(field, { host, port, path, db, trust, ...login }),
    keyPrefix: textOf(field, 'keyPrefix', options.keyPrefix),
    trust,
    connectTimeoutMs: timeoutOf(socket.connectTimeout),
    commandTimeoutMs: timeoutOf(optionsOf(options.commandOptions).timeout),
    credentials: credentialsOf(field, options),
  }
}

/** Returns the settings of a client of version 3, which keeps its current database and password in properties. */
export function nodeRedis3Connection(field: string, client: Options): Connection {
  const options = optionsOf(client.options)
  rejectSettings(field, '', options, {
    stream: 'Quorlock opens its own sockets. Pass a URL instead of this client',
    rename_commands: 'Quorlock sends commands by their standard names',
  })
  const trust = tlsSettingsOf(field, 'tls', options.tls)
  const { host, port, path } = { ...options, ...optionsOf(client.connection_options) }
  const user = client.auth_user ?? options.user
  const password = client.auth_pass ?? options.password
  const db = pendingSelect(client) ?? client.selected_db ?? options.db
  return {
    url: serverUrl(field, { host, port, path, db, trust, user, password }),
    keyPrefix: textOf(field, 'prefix', options.prefix),
    trust,
  }
}

/**
 * Returns the database of the last `select()` that is still awaiting its reply. redlock's commands would run after it.
 */
function pendingSelect(client: Options): unknown {
  const queues = [client.command_queue, client.offline_queue] as (
    { toArray?: () => { command: string; args: unknown[] }[] } | undefined
  )[]
  const pending = queues.flatMap((queue) => queue?.toArray?.() ?? [])
  return pending.findLast(({ command }) => command === 'select')?.args[0]
}

interface AsyncProvider {
  readonly type: string
  credentials(): Promise<{ username?: string; password?: string }>
}

/** One function for each provider, so that clients with the same provider share an engine. */
const providers = new WeakMap<AsyncProvider, CredentialsProvider>()

function credentialsOf(field: string, options: Options): CredentialsProvider | undefined {
  const provider = options.credentialsProvider as AsyncProvider | undefined
  if (!provider) return undefined
  if (provider.type !== 'async-credentials-provider') {
    const why =
      'Quorlock can use an async credentials provider, but not a streaming one. Pass a URL instead of this client, and set quorlock.credentials'
    throw unsupported(field, 'credentialsProvider', why)
  }
  // node-redis wraps a user name and a password in a provider. `checkCredentials` detects any other provider.
  if (isSet(options.username) || isSet(options.password)) return undefined
  const credentials: CredentialsProvider =
    providers.get(provider) ??
    (async () => {
      const { username, password } = await provider.credentials()
      return { user: username, password }
    })
  providers.set(provider, credentials)
  return credentials
}

const checked = new WeakSet<AsyncProvider>()

/** Rejects if the client has both static credentials and a provider that returns different ones. */
export async function checkCredentials(field: string, client: Options): Promise<void> {
  const { credentialsProvider, username, password } = optionsOf(client.options)
  const provider = credentialsProvider as AsyncProvider | undefined
  if (!provider || checked.has(provider) || !(isSet(username) || isSet(password))) return
  const provided = await provider.credentials()
  if (
    (provided.username ?? '') !== (username ?? '') ||
    (provided.password ?? '') !== (password ?? '')
  ) {
    const why =
      'the provider returns credentials that differ from the username and password settings. Remove username and password'
    throw unsupported(field, 'credentialsProvider', why)
  }
  checked.add(provider)
}
