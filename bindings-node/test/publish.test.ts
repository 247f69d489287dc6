import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import { Redis } from 'ioredis'
import { Client, LockTimeoutError, type Mutex, type Ticket } from 'quorlock'
import { startServers } from 'quorlock-test-servers'

import { expiringTickets } from './expiring-tickets.js'
import { memory, PATIENT, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

function open(t: TestContext): Client {
  const client = new Client(memory())
  t.after(() => client.close())
  return client
}

const keep = (ticket: Ticket): Ticket => ticket
const fail = (): never => {
  throw new Error('the broker is down')
}

test('publish returns the result of send, and null for a duplicate, for every lock type', async (t) => {
  const client = open(t)
  const locks: Pick<Mutex, 'publish'>[] = [
    client.mutex('mutex'),
    client.multi(['a', 'b']),
    client.semaphore('semaphore', 1),
    client.rwlock('rwlock').write(),
    client.once('once', 60_000),
  ]
  for (const lock of locks) {
    const ticket = await lock.publish({ ttlMs: 60_000, delayMs: 500 }, keep)
    assert.equal(ticket?.ttlMs, 60_500)
    assert.equal(await lock.publish(fail), null)
    await using guard = await client.adopt(ticket)
    assert.ok(guard.isAdopted)
  }
})

test('publish releases the lock if send throws, and records nothing as done', async (t) => {
  const client = open(t)
  const once = client.once('job', 60_000)
  await assert.rejects(once.publish(fail), /the broker is down/)
  const guard = await once.begin({ waitMs: 0 })
  assert.ok(guard)
  await assert.rejects(guard.publish(fail), /the broker is down/)
  assert.ok(await once.publish(keep))
})

test('a run-once ticket lasts ten minutes, and its worker records the job', async (t) => {
  const client = open(t)
  const once = client.once('job', 60_000)
  const ticket = await once.publish(keep)
  assert.deepEqual([ticket?.isOnce, ticket?.ttlMs], [true, 600_000])
  await (await client.adopt(ticket ?? '')).complete()
  assert.equal(await once.isDone(), true)
  assert.equal(await once.publish(fail), null)
})

test('a second publisher waits for a send, up to acquire.waitMs or its signal', async (t) => {
  const mutex = open(t).mutex('job')
  let second: Promise<unknown> | undefined
  const first = mutex.publish(async () => {
    await assert.rejects(mutex.publish({ acquire: { waitMs: 50 } }, fail), LockTimeoutError)
    const acquire = { signal: AbortSignal.timeout(20) }
    await assert.rejects(mutex.publish({ acquire }, fail), { name: 'AbortError' })
    second = mutex.publish(() => 'second')
    fail()
  })
  await assert.rejects(first, /the broker is down/)
  assert.equal(await second, 'second')
})

test('a worker can complete the job inside send, without a warning', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_TICKET_NOT_CONFIRMED')
  const client = open(t)
  const mutex = client.mutex('job')
  await mutex.publish(async (ticket) => (await client.adopt(ticket)).complete())
  assert.ok(await mutex.publish(keep))
  assert.deepEqual(warnings(), [])
})

test('a failed confirmation is a warning, because the job exists', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_TICKET_NOT_CONFIRMED')
  const client = open(t)
  const send = (): Promise<string> => client.close().then(() => 'sent')
  assert.equal(await client.mutex('job').publish(send), 'sent')
  assert.match(warnings().join(), /the job for "job" was published/)
})

test('publish rejects invalid arguments, and a guard then keeps its lock', async (t) => {
  const client = open(t)
  await using guard = await client.mutex('held').acquire()
  for (const target of [client.mutex('a'), client.once('a', 60_000), guard]) {
    const publish = target.publish.bind(target) as (...args: unknown[]) => Promise<unknown>
    await assert.rejects(publish({}), { field: 'publish.send' })
    await assert.rejects(publish(keep, {}), { field: 'publish.send' })
    await assert.rejects(publish({ waitMs: 1 }, keep), { field: 'publish.waitMs' })
    await assert.rejects(publish({ ttlMs: 1 }, keep), { argument: 'ttlMs' })
    await assert.rejects(publish({ delayMs: -1 }, keep), { field: 'publish.delay_ms' })
  }
  await assert.rejects(guard.publish({ acquire: {} } as object, keep), { field: 'publish.acquire' })
  assert.ok(guard.isHeld)
})

test('expired run-once tickets grow up to ticketTtlMaxMs, and warn once', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_WORKERS_BEHIND')
  const { client, publishAndExpire } = await expiringTickets(t, { ticketTtlMaxMs: 180_000 })
  for (const ttlMs of [60_000, 120_000, 180_000]) assert.equal(await publishAndExpire(), ttlMs)
  assert.equal(client.stats().ticketsExpired, 2)
  assert.equal(warnings().length, 1)
  assert.match(warnings()[0] ?? '', /"a".*workers are behind/)
})

test('inspect shows the state of a job', async (t) => {
  const client = open(t)
  const state = async (): Promise<string | null> => (await client.inspect('a')).jobState
  assert.equal(await client.mutex('a').using(state), null)
  const ticket = await client.once('a', 3_600_000).publish(async (offered) => {
    assert.equal(await state(), 'sending')
    return offered
  })
  assert.ok(ticket)
  assert.equal(await state(), 'queued')
  const guard = await client.adopt(ticket)
  assert.equal(await state(), 'running')
  const started = performance.now()
  await guard.complete()
  const { jobState, jobAgeMs, jobRemainingMs } = await client.inspect('a')
  assert.equal(jobState, 'done')
  const toleranceMs = 1_000 + performance.now() - started
  assert.ok(Math.abs((jobAgeMs ?? NaN) + (jobRemainingMs ?? NaN) - 3_600_000) < toleranceMs)
})

test('a key with data is an error, and an unconfirmed record causes a process warning', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => undefined)
  const warned = (pattern: RegExp): Promise<boolean> =>
    waitUntil('the warning is emitted', () =>
      mock.calls.some((call) => pattern.test(JSON.stringify(call.arguments))),
    )
  const [server] = await startServers(1)
  const redis = new Redis(server.url)
  t.after(() => server.stop())
  const client = new Client(server.url, { ...PATIENT, ttlMs: 60_000 })
  try {
    await redis.call('HSET', 'row', 'total', '30')
    await assert.rejects(client.once('row', 60_000).publish(keep), { name: 'ConfigError' })

    const ticket = await client.mutex('job').publish(keep)
    assert.ok(ticket)
    await client.handle(ticket, () => redis.call('CONFIG', 'SET', 'min-replicas-to-write', '1'))
    await redis.call('CONFIG', 'SET', 'min-replicas-to-write', '0')
    await warned(/QUORLOCK_JOB_NOT_RECORDED/)
  } finally {
    await Promise.all([client.close(), redis.quit()])
  }
})
