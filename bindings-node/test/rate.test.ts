import assert from 'node:assert/strict'
import { test } from 'node:test'

import {
  AbortError,
  Client,
  ClientClosedError,
  LockContendedError,
  LockTimeoutError,
  QuorumUnavailableError,
  Rate,
} from 'quorlock'
import { testClient, testNodes } from 'quorlock/testing'
import { startServers } from 'quorlock-test-servers'

import { PATIENT, waitUntil } from './nodes.js'

const HOURLY = { perMs: 3_600_000 }

test('clients share the starts of a rate, and other names are independent', async (t) => {
  const nodes = testNodes()
  const [first, second] = [new Client(nodes), new Client(nodes)]
  t.after(() => Promise.all([first.close(), second.close()]))
  const rate = first.rate('api', 2, HOURLY)
  assert.ok(rate instanceof Rate)
  assert.deepEqual({ ...(rate as object) }, { name: 'api', limit: 2, perMs: 3_600_000 })
  await rate.acquire()
  await second.rate('api', 2, HOURLY).acquire()
  await assert.rejects(rate.acquire({ waitMs: 0 }), LockContendedError)
  await assert.rejects(rate.acquire({ waitMs: 600_000 }), LockTimeoutError)
  await first.rate('other', 2, HOURLY).acquire({ waitMs: 0 })
  assert.deepEqual([first.stats().rateWaits, second.stats().rateWaits], [2, 0])
})

test('acquire waits for the next period', async (t) => {
  const rate = testClient(t).rate('api', 1, { perMs: 100 })
  const before = performance.now()
  await rate.acquire()
  await rate.acquire()
  assert.ok(performance.now() - before >= 100)
})

test('a signal and close() end a wait', async (t) => {
  const client = testClient(t)
  const rate = client.rate('api', 1, HOURLY)
  await assert.rejects(rate.acquire({ signal: AbortSignal.abort() }), AbortError)
  await rate.acquire({ waitMs: 0 })
  const controller = new AbortController()
  const waitMs = 3 * HOURLY.perMs
  const aborted = assert.rejects(rate.acquire({ waitMs, signal: controller.signal }), AbortError)
  const closed = assert.rejects(rate.acquire({ waitMs }), ClientClosedError)
  await waitUntil('both calls wait', () => client.stats().rateWaits === 2)
  controller.abort()
  await aborted
  await client.close()
  await closed
})

test('an outage allows no start', async (t) => {
  const [server] = await startServers(1)
  const client = new Client(server.url, PATIENT)
  t.after(() => client.close())
  t.mock.method(process, 'emitWarning', () => undefined)
  const rate = client.rate('api', 100, HOURLY)
  await rate.acquire()
  await server.stop()
  await assert.rejects(rate.acquire({ waitMs: 0 }), QuorumUnavailableError)
})

test('pause takes milliseconds or a header, and a shorter pause changes nothing', async (t) => {
  const client = testClient(t)
  const cases: [duration: Parameters<Rate['pause']>[0], ms: number][] = [
    [300_000, 300_000],
    [299_999.5, 300_000],
    ['300', 300_000],
    [' 300.5 ', 300_500],
    [['300', '5'], 300_000],
    [new Date(Date.now() + 300_000).toUTCString(), 300_000],
  ]
  for (const header of [null, undefined, [], '', 'soon', '86401', '5, 5', '\ud800'])
    cases.push([header, 60_000])
  for (const [index, [duration, ms]] of cases.entries()) {
    const rate = client.rate(`api:${index}`, 5, HOURLY)
    assert.deepEqual([await rate.pause(duration), await rate.pause(1)], [true, true])
    const request = Reflect.get(rate, 'requestForJob') as (...args: unknown[]) => Promise<number>
    const leftMs = await request.call(rate, 'job', '', false)
    assert.ok(ms - 20_000 < leftMs && leftMs <= ms + 10, `${String(duration)}: ${leftMs} ms`)
    await assert.rejects(rate.acquire({ waitMs: 0 }), LockContendedError)
  }
})

test('a pause that is over or invalid delays nothing', async (t) => {
  const client = testClient(t)
  const rate = client.rate('api', 5, HOURLY)
  for (const duration of [0, -5_000, '0', 'Sun, 06 Nov 1994 08:49:37 GMT'])
    assert.equal(await rate.pause(duration), true)
  const name = 'InvalidArgumentError'
  for (const duration of [
    NaN,
    Infinity,
    Date.now(),
    true,
    5n,
    [5],
    Buffer.from('5'),
    new Date(),
    new Headers(),
  ])
    await assert.rejects(rate.pause(duration as never), { name, field: 'duration' })
  await assert.rejects(client.rate('api:{tenant}', 5, HOURLY).pause(1), {
    name,
    message: /placeholder/,
  })
  await rate.acquire({ waitMs: 4_000 })
})

test('pause returns false in an outage, and rejects after close()', async (t) => {
  const [server] = await startServers(1)
  await server.stop()
  t.mock.method(process, 'emitWarning', () => undefined)
  await using client = new Client(server.url, { waitMs: 300 })
  const rate = client.rate('api', 5, HOURLY)
  assert.equal(await rate.pause('60'), false)
  await client.close()
  await assert.rejects(rate.pause('60'), ClientClosedError)
})

test('invalid arguments are rejected when the rate is created', (t) => {
  const client = testClient(t)
  const create = client.rate.bind(client) as (...args: unknown[]) => Rate
  const cases: [args: unknown[], message: RegExp][] = [
    [['api', 100, 60], /perMs.*\{ perMs: 60_000 \}/],
    [['api', 100], /perMs.*is required/],
    [['api', 100, {}], /perMs.*is required/],
    [['api', 100, { per: 1 }], /\bper\b.*perMs/],
    [['api', 100, { perMs: '1s' }], /perMs.*must be a number/],
    [['api', 100, { ...HOURLY, waitMs: 0 }], /waitMs/],
    [['api', 100, HOURLY, { waitMs: 0 }], /waitMs.*acquire/],
    [['api', 100, HOURLY, () => undefined], /never call/],
    [['', 100, HOURLY], /name/],
    [['api:undefined', 100, HOURLY], /missing value/],
  ]
  for (const perMs of [1, -1, NaN, Infinity, 32 * 86_400_000])
    cases.push([['api', 100, { perMs }], /perMs/])
  for (const limit of [0, -1, 1.5, NaN, 1_000_001, '5'])
    cases.push([['api', limit, HOURLY], /limit/])
  for (const [args, message] of cases)
    assert.throws(() => create(...args), { name: 'InvalidArgumentError', message })
})

test('an invalid call of acquire counts no start', async (t) => {
  const client = testClient(t)
  const rate = client.rate('api', 1, HOURLY)
  const acquire = rate.acquire.bind(rate) as (...args: unknown[]) => Promise<void>
  const name = 'InvalidArgumentError'
  for (const options of [{ wait: 1 }, { waitMs: -1 }, { signal: true }, 100, () => undefined])
    await assert.rejects(acquire(options), { name })
  await assert.rejects(client.rate('api:{tenant}', 1, HOURLY).acquire(), {
    name,
    message: /placeholder/,
  })
  await rate.acquire({ waitMs: 0 })
})
