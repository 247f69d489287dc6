import 'reflect-metadata'

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { Test } from '@nestjs/testing'
import { Redis } from 'ioredis'
import { Client, type LockEvent } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'
import { startServers, type Server } from 'quorlock-test-servers'

import { later, PATIENT, waitUntil } from './nodes.js'

let servers: Server[]
const warned: NodeJS.ErrnoException[] = []
const hear = (warning: NodeJS.ErrnoException): unknown => warned.push(warning)

before(async () => {
  servers = await startServers(3)
  for (const { port } of servers) {
    const admin = new Redis(port)
    await admin.config('SET', 'maxmemory', '100mb')
    await admin.config('SET', 'maxmemory-policy', 'allkeys-lru')
    await admin.quit()
  }
  process.on('warning', hear)
})

after(async () => {
  process.off('warning', hear)
  await Promise.all(servers.map((server) => server.stop()))
})

const urls = (): string[] => servers.map(({ url }) => url)

/** Resolves once `condition` holds, and what was told with it has been heard. */
async function eventually(condition: () => boolean): Promise<void> {
  await waitUntil('the warning or event is emitted', condition)
  await later(0)
}

test('what weakens locks is a warning of the process, once for each client, whoever listens', async () => {
  const silent = new Client(urls(), PATIENT)
  await eventually(() => warned.length > 0)
  await silent.close()
  warned.length = 0
  const events: LockEvent[] = []
  const client = new Client(urls(), {
    ...PATIENT,
    onEvent: (event) => {
      if (event.kind === 'warned') events.push(event)
    },
  })
  await eventually(() => events.length === servers.length)
  const [warning, ...more] = warned
  assert.equal(warning?.code, 'QUORLOCK_WEAK_LOCKS')
  assert.match(warning.message, /^redis:.*allkeys-lru/)
  assert.deepEqual(more, [])
  await client.close()
})

test('a certificate that is not checked is warned of', async () => {
  warned.length = 0
  const nodes = urls().map((url) => url.replace('redis:', 'rediss:'))
  const client = new Client(nodes, { ...PATIENT, tlsVerify: false })
  await eventually(() => warned.length > 0)
  const [warning, ...more] = warned
  assert.equal(warning?.code, 'QUORLOCK_UNVERIFIED')
  assert.match(warning.message, /^rediss:.* its TLS certificate, because tlsVerify is off/)
  assert.deepEqual(more, [])
  await client.close()
})

test('an application of NestJS has them in its log', async () => {
  warned.length = 0
  const lines: string[] = []
  const ignore = (): void => undefined
  const warn = (line: string): unknown => lines.push(line)
  const logger = { log: ignore, error: ignore, warn }
  const imports = [QuorlockModule.forRoot({ nodes: urls(), ...PATIENT })]
  const app = await Test.createTestingModule({ imports }).setLogger(logger).compile()
  await app.init()
  await eventually(() => lines.length > 0)
  assert.match(lines.join(), /allkeys-lru/)
  assert.deepEqual(warned, [])
  await app.close()
})

test('a server that goes is told without a call: an event, a warning and a count', async () => {
  warned.length = 0
  const [server] = await startServers(1)
  const events: LockEvent[] = []
  const client = new Client([server.url], { ...PATIENT, onEvent: (event) => events.push(event) })
  await client.health()
  events.length = 0
  warned.length = 0
  await server.stop()
  await eventually(() => events.length > 0 && warned.length > 0)
  const meaning = '0 of 1 nodes can vote and a lock needs 1, so no lock can be acquired'
  const cause = `${server.url} is unavailable: connection refused; ${meaning}`
  const told = events.map((event) => [event.kind, event.detail, event.cause])
  assert.deepEqual(told, [['node_lost', server.url, cause]])
  assert.deepEqual(
    warned.map((warning) => [warning.code, warning.message]),
    [['QUORLOCK_NODE_LOST', cause]],
  )
  const { nodesLost, nodesSlow, nodesBack } = client.stats()
  assert.deepEqual([nodesLost, nodesSlow, nodesBack], [1, 0, 0])
  await client.close()
})

test('health calls options as they are called here', async () => {
  const client = new Client([servers[0]?.url ?? ''], { ...PATIENT, keyPrefix: ' app:' })
  const { warnings } = await client.health()
  const said = warnings.map(({ message }) => message).join()
  assert.match(said, /keyPrefix/)
  assert.doesNotMatch(said, /key_prefix/)
  await client.close()
})
