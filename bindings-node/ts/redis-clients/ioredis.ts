/** Reads the connection settings of an ioredis `Redis` (also with Sentinel) or `Cluster`. */
import { lookup } from 'node:dns'

import { invalid } from '../errors.js'
import {
  databaseOf,
  hostOf,
  isSet,
  userInfoOf,
  optionsOf,
  queryOf,
  rejectSettings,
  schemeOf,
  serverUrl,
  textOf,
  timeoutOf,
  unsupported,
  type Connection,
  type Options,
} from './address.js'
import { tlsOptionsOf, tlsSettingsOf, type TlsSettings } from './tls.js'

const DEFAULT_CONNECT_TIMEOUT_MS = 10_000

const CONNECTOR = { Connector: 'Quorlock opens its own sockets. Pass a URL instead of this client' }
const NAT_MAP = { natMap: 'Quorlock connects to the addresses that the servers announce' }

/** Returns the settings of a `Redis`, with the database that it has selected at this moment. */
export function ioredisConnection(field: string, client: Options): Connection {
  const options = optionsOf(client.options)
  rejectSettings(field, '', options, CONNECTOR)
  // `condition` tracks `select()`. During a reconnect, `prevCondition` has the database that ioredis will restore.
  const db = optionsOf(client.prevCondition ?? client.condition).select ?? options.db
  const shared = {
    ...timeoutsOf(options),
    keyPrefix: textOf(field, 'keyPrefix', options.keyPrefix),
  }
  if (isSet(options.sentinels)) return { ...shared, ...sentinelOf(field, options, db) }
  const trust = tlsSettingsOf(field, 'tls', options.tls)
  // ioredis lets the TLS options override the address.
  const { host, port, path } = { ...options, ...optionsOf(options.tls) }
  const login = { user: options.username, password: options.password }
  return { ...shared, trust, url: serverUrl(field, { host, port, path, db, trust, ...login }) }
}

/** Returns the settings of a `Cluster`. */
export function clusterConnection(field: string, client: Options): Connection {
  const options = optionsOf(client.options)
  const common = optionsOf(options.redisOptions)
  rejectSettings(field, '', options, {
    ...NAT_MAP,
    useSRVRecords: 'list the hosts and ports of the startup nodes instead',
  })
  rejectSettings(field, 'redisOptions.', common, CONNECTOR)
  if (databaseOf(field, common.db) !== 0) {
    throw unsupported(field, 'redisOptions.db', 'Quorlock uses only database 0 of a cluster')
  }
  const seeds = [client.startupNodes].flat().map((node) => seedOf(field, node))
  const [first] = seeds
  if (first === undefined) throw invalid(field, 'the cluster has no startup nodes')
  checkDnsLookup(field, options.dnsLookup, textOf(field, 'host', first.host))
  const [access, ...others] = seeds.map((seed) => ({
    login: userInfoOf(field, {
      user: seed.username ?? common.username,
      password: seed.password ?? common.password,
    }),
    trust: tlsSettingsOf(field, 'redisOptions.tls', seed.tls ?? common.tls),
  }))
  if (others.some((other) => JSON.stringify(other) !== JSON.stringify(access))) {
    const why = 'set username, password and tls once, in redisOptions'
    throw unsupported(field, 'startupNodes with different credentials or TLS options', why)
  }
  const { login = '', trust } = access ?? {}
  const hosts = seeds.map((seed) => hostOf(field, seed, 6379)).join(',')
  const query = queryOf({ tls_server_name: trust?.serverName })
  const keyPrefix = isSet(options.keyPrefix) ? options.keyPrefix : common.keyPrefix
  return {
    ...timeoutsOf(common),
    url: `${schemeOf(trust)}+cluster://${login}${hosts}${query}`,
    keyPrefix: textOf(field, 'keyPrefix', keyPrefix),
    trust,
  }
}

function timeoutsOf(options: Options): Partial<Connection> {
  const connectMs = timeoutOf(options.connectTimeout)
  return {
    connectTimeoutMs: connectMs === DEFAULT_CONNECT_TIMEOUT_MS ? undefined : connectMs,
    commandTimeoutMs: timeoutOf(options.commandTimeout),
  }
}

function sentinelOf(
  field: string,
  options: Options,
  selected: unknown,
): { url: string; trust: TlsSettings | undefined } {
  rejectSettings(field, '', options, NAT_MAP)
  if ((options.role ?? 'master') !== 'master') {
    throw unsupported(field, 'role', "locks are written to the primary. Use role: 'master'")
  }
  const primary = tlsSettingsOf(
    field,
    'tls',
    options.enableTLSForSentinelMode ? options.tls : undefined,
  )
  const sentinel = tlsSettingsOf(field, 'sentinelTLS', options.sentinelTLS)
  if ((primary === undefined) !== (sentinel === undefined) || (options.tls && !primary)) {
    throw invalid(
      field,
      'TLS for only the primary or only the sentinels is not supported: ' +
        'set all of tls, enableTLSForSentinelMode and sentinelTLS, or none of them',
    )
  }
  const both = primary && sentinel ? [primary, sentinel] : []
  const trust = primary && { ...primary, ca: tlsOptionsOf(both).tlsCaPem ?? '' }
  const db = databaseOf(field, selected)
  const query = queryOf({
    db: db === 0 ? undefined : String(db),
    sentinel_user: textOf(field, 'sentinelUsername', options.sentinelUsername),
    sentinel_password: textOf(field, 'sentinelPassword', options.sentinelPassword),
    tls_server_name: primary?.serverName,
    sentinel_tls_server_name: sentinel?.serverName,
  })
  const login = userInfoOf(field, { user: options.username, password: options.password })
  const hosts = [options.sentinels].flat().map((one) => hostOf(field, optionsOf(one), 26379))
  const name = encodeURIComponent(textOf(field, 'name', options.name) || 'mymaster')
  return { url: `${schemeOf(trust)}+sentinel://${login}${hosts.join(',')}/${name}${query}`, trust }
}

/** Returns a startup node, which may be a port, a URL, `host:port` or an object, as an object. */
function seedOf(field: string, node: unknown): Options {
  if (typeof node === 'number' || (typeof node === 'string' && /^\d+$/.test(node))) {
    return { port: node }
  }
  if (typeof node !== 'string') return optionsOf(node)
  const text = node.includes('://') ? node : `redis://${node}`
  // The error of `new URL` would contain the password.
  if (!URL.canParse(text)) throw invalid(field, 'a startup node is not a valid URL')
  const { hostname, port, username, password } = new URL(text)
  return {
    host: hostname,
    port,
    username: decodeURIComponent(username) || undefined,
    password: decodeURIComponent(password) || undefined,
  }
}

/** `dnsLookup` functions that return the host name unchanged, as ioredis recommends for clusters with TLS. */
const passThrough = new WeakSet<object>([lookup])

function checkDnsLookup(field: string, dnsLookup: unknown, host: string): void {
  if (typeof dnsLookup !== 'function' || passThrough.has(dnsLookup)) return
  const resolve = dnsLookup as (
    name: string,
    done: (error: unknown, found: string) => void,
  ) => unknown
  const answers: string[] = []
  resolve(host, (_, found) => answers.push(found))
  if (answers[0] !== host) {
    const why = "Quorlock uses the system's resolver. Pass a redis+cluster:// URL instead"
    throw unsupported(field, 'dnsLookup', why)
  }
  passThrough.add(dnsLookup)
}
