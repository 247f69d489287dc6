import assert from 'node:assert/strict'
import { createPrivateKey } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { before, test } from 'node:test'

import { Cluster, Redis, type RedisOptions } from 'ioredis'
import { InvalidArgumentError } from 'quorlock'
import Redlock, { ExecutionError, Lock } from 'quorlock/redlock'
import type { Server } from 'quorlock-test-servers'
import { createClient, createClientPool, createCluster, createSentinel } from 'redis'
import { long } from 'quorlock-test-servers'

import { PATIENT, waitUntil } from './nodes.js'
import { atEnd, ioredis, newServer, redlock4 } from './redlock-fixtures.js'
import { certify, front, pem } from './webassembly/fronts.js'

const SETTINGS = { retryCount: 0, quorlock: PATIENT }
const SECRET = 's3cret p@ss'
const host = '127.0.0.1'

let server: Server
let admin: Redis

before(async () => {
  server = await newServer()
  admin = ioredis(server)
})

async function nodeRedis(options: object = {}): Promise<ReturnType<typeof createClient>> {
  const client: ReturnType<typeof createClient> = createClient({ url: server.url, ...options })
  client.on('error', () => undefined)
  atEnd(() => {
    client.destroy()
  })
  return client.connect()
}

/** Acquires a lock, and returns `database/key` of the key that has its value. */
async function locate(redlock: Redlock): Promise<string> {
  const lock = await redlock.lock('where', 30_000)
  const found: string[] = []
  for (let db = 6; db >= 0; db--) {
    await admin.select(db)
    for (const key of await admin.keys('*where')) found.push(`${db}/${key}`)
  }
  await lock.unlock()
  return found.join()
}

test('the lock follows select() of ioredis, before and after the constructor', async () => {
  const redis = ioredis(server, { db: 1, keyPrefix: 'app:' })
  const redlock = new Redlock([redis], SETTINGS)
  void redis.select(2)
  assert.equal(await locate(redlock), '2/app:where')
  const held = await redlock.lock('kept', 30_000)
  await redis.multi().select(5).exec()
  assert.equal(await locate(redlock), '5/app:where')
  await held.unlock()
  await redlock4.create([redis]).lock('old', 30_000)
  await assert.rejects(redlock.lock('old', 30_000), ExecutionError)
})

test('the selected database of ioredis applies during a reconnect', async () => {
  const redis = ioredis(server)
  await redis.select(4)
  const redlock = new Redlock([redis], SETTINGS)
  const located = new Promise((resolve) => {
    redis.once('connect', () => {
      resolve(locate(redlock))
    })
  })
  redis.disconnect(true)
  assert.equal(await located, '4/where')
})

test('the lock follows select() and keyPrefix of node-redis', async () => {
  const client = await nodeRedis({ database: 1, keyPrefix: Buffer.from('app:') })
  await client.select(2)
  const redlock = new Redlock([client], SETTINGS)
  assert.equal(await locate(redlock), '2/app:where')
  await client.sendCommand(['SELECT', '6'])
  assert.equal(await locate(redlock), '6/app:where')
  await client.set('stored', 'value')
  await new Lock(redlock, 'stored', 'value').extend(30_000)
  await new Lock(redlock, 'stored', 'value').unlock()
  assert.equal(await client.exists('stored'), 0)
})

test('without CLIENT INFO, node-redis works in its configured database only', async () => {
  await admin.acl('SETUSER', 'limited', 'on', `>${SECRET}`, '~*', '&*', '+@all', '-client|info')
  const client = await nodeRedis({ username: 'limited', password: SECRET, database: 1 })
  const redlock = new Redlock([client], SETTINGS)
  assert.equal(await locate(redlock), '1/where')
  await client.select(3)
  await assert.rejects(
    redlock.using(['where'], 30_000, () => assert.fail('ran in another database')),
    /clients\[0\].*select\(\)/,
  )
})

test('the lock follows prefix and select() of node-redis 3', async () => {
  // The properties of a RedisClient of redis 3.1.
  const client = {
    options: { prefix: 'v3:', db: 1 },
    connection_options: { host, port: server.port },
    selected_db: 2,
    offline_queue: { toArray: (): object[] => [] },
  }
  const redlock = new Redlock([client], SETTINGS)
  assert.equal(await locate(redlock), '2/v3:where')
  client.offline_queue.toArray = () => [{ command: 'select', args: [3] }]
  assert.equal(await locate(redlock), '3/v3:where')
})

test('credentials come from a provider, and from a user without a password', async () => {
  await admin.acl('SETUSER', 'provided', 'on', `>${SECRET}`, '~*', '&*', '+@all')
  await admin.acl('SETUSER', 'open', 'on', 'nopass', '~*', '&*', '+@all')
  const credentialsProvider = {
    type: 'async-credentials-provider',
    credentials: () => Promise.resolve({ username: 'provided', password: SECRET }),
  }
  for (const [user, client] of [
    ['provided', createClient({ url: server.url, credentialsProvider } as object)],
    ['open', ioredis(server, { username: 'open', lazyConnect: true })],
  ] as const) {
    await locate(new Redlock([client], SETTINGS))
    assert.match(String(await admin.client('LIST')), new RegExp(` user=${user} `))
  }
  const both = await nodeRedis({ credentialsProvider, username: 'open' })
  await assert.rejects(new Redlock([both], SETTINGS).lock('a', 30_000), /credentialsProvider/)
})

test('commandTimeout limits the wait for a server', long('time limit'), async () => {
  const own = await newServer()
  const redlock = new Redlock([ioredis(own, { commandTimeout: 30, lazyConnect: true })])
  const lock = await redlock.acquire(['a'], 60_000, { retryCount: -1 })
  own.pause()
  const error = await redlock
    .extend(lock, 60_000, { retryCount: 0 })
    .catch((thrown: unknown) => thrown)
  own.resume()
  assert.ok(error instanceof ExecutionError)
  // The engine's own limit would be 5 s.
  assert.ok((error.cause as { elapsedMs: number }).elapsedMs < 4_000)
})

test('TLS uses servername, a client certificate and an encrypted key', async () => {
  certify()
  const names: string[] = []
  const port = await front(server, {
    ca: pem('ca.pem'),
    requestCert: true,
    SNICallback: (name, done) => {
      names.push(name)
      done(null)
    },
  })
  const encryption = { cipher: 'aes-128-cbc', passphrase: SECRET }
  const key = createPrivateKey(pem('own.key')).export({
    type: 'pkcs8',
    format: 'pem',
    ...encryption,
  })
  const tls = { ca: [Buffer.from(pem('ca.pem'))], cert: pem('own.pem'), key, passphrase: SECRET }
  const named = { ...tls, servername: 'localhost' }
  const redlock = new Redlock([ioredis({ port }, { tls: named, lazyConnect: true })], SETTINGS)
  assert.equal(await locate(redlock), '0/where')
  assert.ok(names.includes('localhost'))
  const socket = { host, port, tls: true, ...tls, servername: 'other.test' } as const
  const mismatched = new Redlock([createClient({ socket })], SETTINGS)
  await assert.rejects(mismatched.lock('where', 30_000), ExecutionError)
  await waitUntil('the other name was sent', () => names.includes('other.test'))
})

test('a setting that cannot be applied is an error that names it', () => {
  const address = { host, port: server.port }
  const fn = (): undefined => undefined
  const plain = (options: object): Redis => ioredis(server, { lazyConnect: true, ...options })
  const sentinel = (options: object): Redis =>
    plain({ sentinels: [address], name: 'a', ...options })
  const cluster = (options: object, nodes: object[] = [address]): Cluster =>
    new Cluster(nodes, { lazyConnect: true, ...options })
  const modern = (options: object, socket = {}): object =>
    createClient({ socket: { ...address, ...socket }, ...options })
  const version3 = (options: object): object => ({ options, connection_options: address })
  const natMap = { [`${host}:${server.port}`]: address }
  const cases: [string, ...unknown[]][] = [
    ['Connector', plain({ Connector: Map.bind(null, []) })],
    ['keyPrefix', plain({ keyPrefix: Buffer.from([0xff]) })],
    ['host', plain({ host: `${SECRET}@${host}` })],
    ['db', plain({ db: 'first' })],
    ['tls.checkServerIdentity', plain({ tls: { checkServerIdentity: fn } })],
    ['tls.minVersion', plain({ tls: { minVersion: 'TLSv1.3' } })],
    ['tls.maxVersion', plain({ tls: { maxVersion: 'TLSv1.2' } })],
    ['tls.passphrase', plain({ tls: { key: 'ENCRYPTED', passphrase: SECRET } })],
    ...['pfx', 'secureContext', 'crl', 'ciphers', 'ALPNProtocols', 'pskCallback'].map(
      (name): [string, Redis] => [`tls.${name}`, plain({ tls: { [name]: SECRET } })],
    ),
    ['rejectUnauthorized', plain({ tls: {} }), plain({ tls: { rejectUnauthorized: false } })],
    ['cert', plain({ tls: { cert: 'a' } }), plain({ tls: { cert: 'b' } })],
    ['key prefix', plain({ keyPrefix: 'a:' }), modern({ keyPrefix: 'b:' })],
    ['natMap', sentinel({ natMap })],
    ['role', sentinel({ role: 'slave' })],
    ['sentinelTLS', sentinel({ tls: {}, enableTLSForSentinelMode: true })],
    ['enableTLSForSentinelMode', sentinel({ sentinelTLS: {} })],
    ['natMap', cluster({ natMap: fn })],
    ['useSRVRecords', cluster({ useSRVRecords: true })],
    ['dnsLookup', cluster({ dnsLookup: fn })],
    ['redisOptions.db', cluster({ redisOptions: { db: 1 } })],
    ['redisOptions.tls.pfx', cluster({ redisOptions: { tls: { pfx: SECRET } } })],
    ['startupNodes', cluster({}, [address, { ...address, password: SECRET }])],
    ['prefix', modern({ prefix: 'a:' })],
    ['socket.localAddress', modern({}, { localAddress: host })],
    ['socket.lookup', modern({}, { lookup: fn })],
    ['socket.pfx', modern({}, { tls: true, pfx: SECRET })],
    [
      'credentialsProvider',
      modern({ credentialsProvider: { type: 'streaming-credentials-provider' } }),
    ],
    ['pass a URL', createCluster({ rootNodes: [{ url: server.url }] })],
    ['pass a URL', createClientPool({ url: server.url })],
    ['pass a URL', createSentinel({ name: 'a', sentinelRootNodes: [address] })],
    ['rename_commands', version3({ rename_commands: { set: SECRET } })],
    ['stream', version3({ stream: process.stdout })],
  ]
  for (const [setting, ...clients] of cases) {
    assert.throws(
      () => new Redlock(clients as object[]),
      (error) =>
        error instanceof InvalidArgumentError &&
        error.message.includes(setting) &&
        !error.message.includes(SECRET),
      setting,
    )
  }
  const dnsLookup = (name: string, done: (error: null, name: string) => void): void => {
    done(null, name)
  }
  assert.doesNotThrow(() => new Redlock([cluster({ dnsLookup, natMap: {} })]))
})

test('Sentinel and Cluster settings reach the servers', async () => {
  const own = await newServer()
  const observer = ioredis(own)
  const address = { host, port: own.port }
  const sentinel: RedisOptions = {
    sentinels: [address],
    name: 'primary',
    sentinelUsername: 'watcher',
    sentinelPassword: SECRET,
    lazyConnect: true,
  }
  const cluster = new Cluster(
    [`redis://member:${encodeURIComponent(SECRET)}@${host}:${own.port}`],
    {
      lazyConnect: true,
    },
  )
  for (const [user, client] of [
    ['watcher', ioredis(own, sentinel)],
    ['member', cluster],
  ] as const) {
    // The server does not have the user, so it logs the login.
    assert.ok(new Redlock([client]).clients.has(client))
    await waitUntil(`${user} has tried to log in`, async () =>
      JSON.stringify(await observer.acl('LOG')).includes(user),
    )
  }
})

// How `quorlock/redlock` treats the clients' options. `*` matches any part of a name.
const APPLIED = `
  host port path db username password keyPrefix tls connectTimeout commandTimeout sentinels name
  sentinelUsername sentinelPassword sentinelTLS enableTLSForSentinelMode redisOptions url socket
  database credentialsProvider timeout commandOptions user prefix ca cert key passphrase servername
  rejectUnauthorized`
// Some of these options are rejected only with certain values.
const REJECTED = `
  Connector natMap role useSRVRecords dnsLookup credentialsProvider prefix lookup localAddress
  localPort blockList stream rename_commands checkServerIdentity pfx secureContext crl pskCallback
  ALPNProtocols`
// These options do not change which server, database or key a lock uses.
const IGNORED = `
  *Strategy *Retr* reconnectOnError autoRes* maxRedirections lazyConnect enableReadyCheck maint*
  family keepAlive noDelay pingInterval socketTimeout disconnectTimeout *Queue* *Pipelining*
  blockingTimeout* protocol *Mapping stringNumbers scripts himport* clientSideCache emitInvalidate
  monitor shardedSubscriber* subscriberNodeRole readOnly scaleReads preferredSlaves slotsRefresh*
  resolveSrv updateSentinels failoverDetector sentinelMaxConnections sentinelCommandTimeout
  connectionName *ClientInfo* metrics showFriendlyErrorStack`

test('every option of the installed clients is classified', () => {
  const ioredisTypes = dirname(require.resolve('ioredis'))
  const nodeRedisTypes = dirname(require.resolve('@redis/client'))
  const declarations = [
    [ioredisTypes, 'redis/RedisOptions.d.ts', 'CommonRedisOptions'],
    [ioredisTypes, 'utils/Commander.d.ts', 'CommanderOptions'],
    [ioredisTypes, 'cluster/ClusterOptions.d.ts', 'ClusterOptions'],
    [ioredisTypes, 'connectors/SentinelConnector/index.d.ts', 'SentinelConnectionOptions'],
    [nodeRedisTypes, 'lib/client/index.d.ts', 'RedisClientOptions'],
  ] as const
  const names = declarations.flatMap(([directory, file, type]) => {
    const text = readFileSync(join(directory, file), 'utf8')
    const [body] = new RegExp(`interface ${type}\\b.*?^}`, 'ms').exec(text) ?? assert.fail(type)
    return [...body.matchAll(/^ {4}(\w+)\?:/gm)].map(([, name = '']) => name)
  })
  assert.ok(names.length > 80)
  const classified = (APPLIED + REJECTED + IGNORED).trim().split(/\s+/)
  const listed = classified.map((name) => new RegExp(`^${name.replaceAll('*', '\\w*')}$`, 'i'))
  assert.deepEqual(
    names.filter((name) => !listed.some((pattern) => pattern.test(name))),
    [],
  )
})
