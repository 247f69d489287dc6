/** Turns the settings of the application's Redis clients into the options of one Quorlock client. */
import { invalid } from '../errors.js'
import { CONNECT_TIMEOUT_MAX_MS, DEFAULT_NODE_TIMEOUT_MAX_MS } from '../option-types.js'
import type { ClientOptions } from '../options.js'
import { optionsOf, type Connection } from './address.js'
import { clusterConnection, ioredisConnection } from './ioredis.js'
import { tlsOptionsOf } from './tls.js'

/** Returns `defaults` with the TLS settings and timeouts of `connections`. `overrides` take precedence over both. */
export function clientOptionsOf(
  connections: readonly Connection[],
  defaults: ClientOptions,
  overrides: ClientOptions,
): ClientOptions {
  const longest = (name: 'connectTimeoutMs' | 'commandTimeoutMs'): number =>
    Math.max(...connections.map((connection) => connection[name] ?? 0))
  const [connectMs, commandMs] = [longest('connectTimeoutMs'), longest('commandTimeoutMs')]
  // The default node timeout already satisfies any longer command timeout.
  const isStrict = commandMs > 0 && commandMs < DEFAULT_NODE_TIMEOUT_MAX_MS
  const given = Object.entries(overrides).filter(([, value]) => value !== undefined)
  return {
    ...defaults,
    ...tlsOptionsOf(connections.flatMap(({ trust }) => trust ?? [])),
    connectTimeoutMs: Math.min(connectMs, CONNECT_TIMEOUT_MAX_MS) || undefined,
    nodeTimeoutMs: isStrict ? Math.min(commandMs, overrides.ttlMs ?? Infinity) : undefined,
    ...Object.fromEntries(given),
  }
}

/** Returns the URL and options for `Client.fromIoredis`. */
export function ioredisSettings(redis: unknown, overrides: ClientOptions): [string, ClientOptions] {
  const client = optionsOf(redis)
  // Mocks have `options` too, but nothing that opens connections.
  const isCluster = Array.isArray(client.startupNodes) && client.connectionPool !== undefined
  if (!isCluster && typeof optionsOf(client.connector).connect !== 'function') {
    throw invalid(
      'redis',
      'must be a Redis or Cluster object of ioredis. Quorlock opens its own connections, so it cannot use a mock. ' +
        "In tests, use new Client('memory://name')",
    )
  }
  const connection = (isCluster ? clusterConnection : ioredisConnection)('redis', client)
  const defaults = { keyPrefix: connection.keyPrefix || undefined }
  return [connection.url, clientOptionsOf([connection], defaults, overrides)]
}
