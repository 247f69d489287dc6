import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Cluster, Redis } from 'ioredis'
import { Client, InvalidArgumentError } from 'quorlock'

import { PATIENT, waitUntil } from './nodes.js'
import { ioredis, newServer } from './redlock-fixtures.js'

test('one URL can be a string', async () => {
  await using one = new Client('memory://plain-string')
  await using other = Client.connect(['memory://plain-string'])
  await one.mutex('a').using(async () => {
    assert.equal(await other.mutex('a').tryAcquire(), null)
  })
})

test('fromIoredis uses the login, database and key prefix, unless an option overrides them', async () => {
  const server = await newServer()
  const admin = ioredis(server, { db: 3 })
  await admin.acl('SETUSER', 'app', 'on', '>p@ss', '+@all', '~*', '&*')
  const redis = ioredis(server, { db: 3, keyPrefix: 'app:', username: 'app', password: 'p@ss' })
  await redis.acl('SETUSER', 'default', 'off')
  for (const keyPrefix of [undefined, 'other:']) {
    await using client = Client.fromIoredis(redis, { ...PATIENT, keyPrefix })
    const key = `${keyPrefix ?? 'app:'}a`
    assert.equal(await client.mutex('a').using(() => admin.exists(key)), 1)
  }
  assert.equal(await redis.ping(), 'PONG')
})

test('fromIoredis accepts Sentinel and Cluster clients', async () => {
  const server = await newServer()
  const admin = ioredis(server)
  const address = { host: '127.0.0.1', port: server.port }
  const login = { sentinelUsername: 'watcher', sentinelPassword: 'p' }
  const redisOptions = { username: 'member', password: 'p' }
  for (const [user, redis] of [
    ['watcher', new Redis({ sentinels: [address], name: 'main', lazyConnect: true, ...login })],
    ['member', new Cluster([address], { lazyConnect: true, redisOptions })],
  ] as const) {
    const client = Client.fromIoredis(redis)
    // The server does not have the user, so it logs the login.
    await waitUntil(`${user} has tried to log in`, async () =>
      JSON.stringify(await admin.acl('LOG')).includes(user),
    )
    await client.close(0)
  }
})

test('fromIoredis rejects mocks and unsupported settings', async () => {
  const server = await newServer()
  const mock = { status: 'ready', options: { host: '127.0.0.1', port: server.port } }
  const rejected: [unknown, RegExp][] = [
    [mock, /mock.*memory:/],
    [{ ...mock, startupNodes: [mock.options] }, /mock/],
    [server.url, /ioredis/],
    [undefined, /ioredis/],
    [ioredis(server, { lazyConnect: true, tls: { ciphers: 'HIGH' } }), /tls\.ciphers/],
  ]
  for (const [redis, message] of rejected) {
    assert.throws(
      () => Client.fromIoredis(redis as object),
      (error) => error instanceof InvalidArgumentError && message.test(error.message),
    )
  }
})
