import type { ClientOptions } from '../client.js'
import { invalid } from '../errors.js'

/**
 * What is given as one of the `clients`: a client of ioredis (also a `Cluster`) or node-redis, which is asked for its
 * settings and nothing else, or a node's URL.
 */
export type RedisClient = string | object

/** Where the nodes are and how to get there, as Quorlock wants to know it. */
export interface Nodes {
  readonly urls: string[]
  /** What stands before each key. */
  readonly keyPrefix: string
  readonly tls: Pick<ClientOptions, 'tlsCaPem' | 'tlsCertPem' | 'tlsKeyPem' | 'tlsVerify'>
}

interface Place {
  readonly host?: string | undefined
  readonly port?: number | string | undefined
}

/** TLS as `tls.connect` takes it. */
interface Tls {
  readonly ca?: unknown
  readonly cert?: unknown
  readonly key?: unknown
  readonly rejectUnauthorized?: boolean
  readonly servername?: string
  readonly checkServerIdentity?: unknown
}

/** The options of both libraries' clients, as far as they say where a server is and who logs in. */
interface Settings extends Place {
  readonly path?: string | null
  readonly username?: string | null
  readonly password?: string | null
  readonly db?: number
  readonly tls?: Tls | boolean
  readonly keyPrefix?: string
  /** Of ioredis: the primary that sentinels watch over. */
  readonly sentinels?: readonly Place[] | null
  readonly name?: string | null
  readonly sentinelUsername?: string | null
  readonly sentinelPassword?: string | null
  /** Of a `Cluster` of ioredis. */
  readonly redisOptions?: Settings
  /** Of node-redis. */
  readonly database?: number
  readonly socket?: Place & Tls & { readonly path?: string; readonly tls?: boolean }
}

/** The nodes that `clients` are connected to. */
export function nodesOf(clients: readonly RedisClient[]): Nodes {
  const settings = clients.map((client, index) => settingsOf(`clients[${index}]`, client))
  const prefixes = new Set(settings.map(({ keyPrefix }) => keyPrefix ?? ''))
  const [keyPrefix = ''] = prefixes
  if (prefixes.size > 1) throw invalid('clients', 'have different key prefixes: a lock has one key')
  const secured = settings.find(({ tls }) => typeof tls === 'object')?.tls
  return {
    urls: settings.map(withServerName),
    keyPrefix,
    tls: typeof secured === 'object' ? trust(secured) : {},
  }
}

interface Found {
  readonly url: string
  readonly keyPrefix?: string | undefined
  readonly tls?: Tls | boolean | undefined
}

/** Returns the URL with the client's `servername`, unless the client replaces the check of that name. */
function withServerName({ url, tls }: Found): string {
  if (typeof tls !== 'object' || tls.checkServerIdentity !== undefined) return url
  const query = queryOf({ tls_server_name: tls.servername })
  return url + (url.includes('?') ? query.replace('?', '&') : query)
}

function settingsOf(field: string, client: RedisClient): Found {
  if (typeof client === 'string') return { url: client }
  if (typeof client !== 'object' || (client as unknown) === null) {
    throw invalid(field, 'must be a client of ioredis or node-redis, or a URL')
  }
  const { options, startupNodes } = client as {
    readonly options?: Settings
    readonly startupNodes?: readonly (Place | string | number)[]
  }
  if (startupNodes !== undefined) return clusterOf(startupNodes, options ?? {})
  if (
    options === undefined &&
    !('isOpen' in client && 'sendCommand' in client && 'select' in client)
  ) {
    throw invalid(
      field,
      'does not tell where its servers are: give a URL in its place, such as redis+cluster://host,host',
    )
  }
  return serverOf(options ?? {})
}

function serverOf(options: Settings): Found {
  const { socket = {}, sentinels, keyPrefix } = options
  const tls = socket.tls === true ? socket : options.tls
  const scheme = tls === undefined || tls === false ? 'redis' : 'rediss'
  const login = loginOf(options.username, options.password)
  const db = options.db ?? options.database ?? 0
  if (sentinels != null && sentinels.length > 0) {
    const query = queryOf({
      db: db === 0 ? undefined : String(db),
      sentinel_user: options.sentinelUsername,
      sentinel_password: options.sentinelPassword,
    })
    const hosts = sentinels.map((place) => at(place, 26379)).join(',')
    const name = encodeURIComponent(options.name ?? 'mymaster')
    return { url: `${scheme}+sentinel://${login}${hosts}/${name}${query}`, keyPrefix, tls }
  }
  const path = options.path ?? socket.path
  if (path != null) {
    const query = queryOf({
      db: db === 0 ? undefined : String(db),
      user: options.username,
      password: options.password,
    })
    const steps = path.split('/').map(encodeURIComponent)
    return { url: `unix://${steps.join('/')}${query}`, keyPrefix }
  }
  const place = at({ host: socket.host ?? options.host, port: socket.port ?? options.port }, 6379)
  return { url: `${scheme}://${login}${place}/${db}`, keyPrefix, tls }
}

function clusterOf(nodes: readonly (Place | string | number)[], options: Settings): Found {
  const { username, password, tls, keyPrefix } = { ...options.redisOptions }
  const places = nodes.map((node) => {
    if (typeof node === 'number') return at({ port: node }, 6379)
    if (typeof node !== 'string') return at(node, 6379)
    const { hostname, port } = new URL(node.includes('://') ? node : `redis://${node}`)
    return at({ host: hostname, port }, 6379)
  })
  const scheme = tls === undefined || tls === false ? 'redis' : 'rediss'
  const url = `${scheme}+cluster://${loginOf(username, password)}${places.join(',')}`
  return { url, keyPrefix: options.keyPrefix ?? keyPrefix, tls }
}

function at({ host, port }: Place, usual: number): string {
  const name = host === undefined || host === '' ? '127.0.0.1' : host
  const bare = name.replace(/^\[|\]$/g, '')
  return `${bare.includes(':') ? `[${bare}]` : bare}:${port === undefined || port === '' ? usual : port}`
}

function loginOf(user: string | null | undefined, password: string | null | undefined): string {
  if (password == null || password === '') return ''
  return `${encodeURIComponent(user ?? '')}:${encodeURIComponent(password)}@`
}

function queryOf(values: Record<string, string | null | undefined>): string {
  const pairs = Object.entries(values).filter(([, value]) => value != null && value !== '')
  if (pairs.length === 0) return ''
  return `?${pairs.map(([name, value]) => `${name}=${encodeURIComponent(value ?? '')}`).join('&')}`
}

/** Node takes certificates as text, bytes, or several of either. */
function trust({ ca, cert, key, rejectUnauthorized }: Tls): Nodes['tls'] {
  const pem = (value: unknown): string | undefined =>
    value == null ? undefined : [value].flat().map(String).join('\n')
  return {
    tlsCaPem: pem(ca),
    tlsCertPem: pem(cert),
    tlsKeyPem: pem(key),
    tlsVerify: rejectUnauthorized,
  }
}
