// Runs the code of migrating-from-other-libraries.md with redis-semaphore, on real servers.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { Redis } from 'ioredis'
import { Client, type Guard, type Mutex } from 'quorlock'
import { startServers, type Server } from 'quorlock-test-servers'
import { Mutex as SingleMutex, RedlockMutex, TimeoutError } from 'redis-semaphore'

import { blocksOf, declaredName, importExample } from './markdown.js'
import { EVERY_NODE, later, PATIENT, waitUntil } from './nodes.js'

interface Job {
  readonly invoice: number
  readonly identifier?: string
  readonly ticket?: string
}

interface Services {
  schedule(invoice: number, send: (job: Job) => unknown): Promise<boolean>
  handle(job: Job, work: (invoice: number) => unknown): Promise<void>
}

/** The exports of the page's files. */
interface Guide extends Services {
  readonly legacy: Services
  readonly client: Client
  readonly redis: Redis[]
  acquireOrNull(mutex: Mutex, waitMs?: number): Promise<Guard | null>
}

const ENTRY = `
  export * as legacy from './legacy.js'
  export * from './locks.js'
  export * from './acquire-or-null.js'
  export * from './handler.js'
  export * from './scheduler.js'
`
const ONE_ATTEMPT = { acquireAttemptsLimit: 1 }

let servers: Server[]
let urls: string[]
let guide: Guide
let lastInvoice = 0

before(async () => {
  servers = await startServers(3)
  urls = servers.map((server) => server.url)
  const files: Record<string, string> = {}
  for (const block of blocksOf('docs/guides/migrating-from-other-libraries.md')) {
    if (block.test !== 'bindings-node/test/redis-semaphore-guide.test.ts') continue
    const name = declaredName(block)
    assert.ok(name, `the block in line ${block.line} does not name its file`)
    files[name] = block.code
      .replace(/\['redis:.*\]/, JSON.stringify(urls))
      .replace('new Client(nodes, {', `$& ...${JSON.stringify(EVERY_NODE)},`)
  }
  guide = await importExample<Guide>(ENTRY, files)
})

after(async () => {
  await guide.client.close()
  await Promise.all(guide.redis.map((redis) => redis.quit()))
  await Promise.all(servers.map((server) => server.stop()))
})

/** Schedules a job for a new invoice, and returns the job as a queue would deliver it. */
async function newJob(scheduler: Services): Promise<Job> {
  let message = ''
  assert.ok(await scheduler.schedule(++lastInvoice, (job) => (message = JSON.stringify(job))))
  return JSON.parse(message) as Job
}

function unexpected(): never {
  assert.fail('the job was sent or run unexpectedly')
}

async function assertLocked({ invoice }: Job): Promise<void> {
  assert.equal(await guide.legacy.schedule(invoice, unexpected), false)
  assert.equal(await guide.schedule(invoice, unexpected), false)
}

/** Returns the TTL of the job's lock on each server that has the key. */
async function ttlsMs({ invoice }: Job): Promise<number[]> {
  const ttls = await Promise.all(guide.redis.map((redis) => redis.pttl(`mutex:invoice:${invoice}`)))
  return ttls.filter((ttl) => ttl !== -2)
}

async function waitUntilFree(job: Job): Promise<void> {
  await waitUntil('the lock is free', async () => (await ttlsMs(job)).length === 0)
}

async function assertExclusive(old: SingleMutex | RedlockMutex, mutex: Mutex): Promise<void> {
  await old.acquire()
  assert.equal(await mutex.tryAcquire(), null)
  await old.release()
  await mutex.using(async () => {
    assert.equal(await old.tryAcquire(), false)
  })
}

test('the libraries exclude each other with the same keyPrefix', async () => {
  const old = new RedlockMutex(guide.redis, 'orders', ONE_ATTEMPT)
  await assertExclusive(old, guide.client.mutex('mutex:orders'))
})

test('a lock has two holders if either prefix is missing', async () => {
  await using unprefixed = new Client(urls, PATIENT)
  const old = new RedlockMutex(guide.redis, 'control')
  await old.acquire()
  assert.ok(await unprefixed.mutex('mutex:control').tryAcquire())
  await using guard = await guide.client.mutex('control').tryAcquire()
  assert.ok(guard)
  await old.release()
})

test('a prefix with braces works in the name, with a Mutex on one server', async (t) => {
  const [server] = await startServers(1)
  const keyPrefix = '{billing}:'
  const redis = new Redis(server.url, { keyPrefix })
  t.after(async () => {
    await redis.quit()
    await server.stop()
  })
  assert.throws(() => new Client([server.url], { keyPrefix }), /keyPrefix/)
  await using client = new Client([server.url], PATIENT)
  const old = new SingleMutex(redis, 'orders', ONE_ATTEMPT)
  await assertExclusive(old, client.mutex('{billing}:mutex:orders'))
})

test("acquireOrNull waits like redis-semaphore's tryAcquire", async () => {
  const mutex = guide.client.mutex('mutex:busy')
  const old = new RedlockMutex(guide.redis, 'busy')
  await old.acquire()
  assert.equal(await mutex.tryAcquire(), null)
  assert.equal(await guide.acquireOrNull(mutex, 300), null)
  assert.equal(await guide.acquireOrNull(mutex, 0), null)

  const waiter = guide.acquireOrNull(mutex)
  assert.equal(await Promise.race([waiter, later(100)]), undefined)
  await old.release()
  const guard = await waiter
  assert.ok(guard)

  const oldWaiter = old.tryAcquire()
  assert.equal(await Promise.race([oldWaiter, later(100)]), undefined)
  await guard.release()
  assert.equal(await oldWaiter, true)
  await old.release()
})

const STAGES: Record<string, () => [scheduler: Services, handler: Services]> = {
  'before the migration': () => [guide.legacy, guide.legacy],
  'after step 1': () => [guide.legacy, guide],
  'after step 2': () => [guide, guide],
}

for (const [stage, services] of Object.entries(STAGES)) {
  test(`a queued or running job blocks both schedulers ${stage}`, async (t) => {
    const [scheduler, handler] = services()
    const job = await newJob(scheduler)
    assert.ok((await ttlsMs(job)).filter((ttl) => ttl > 500_000).length >= 2)
    await assertLocked(job)
    const work = t.mock.fn(async (invoice: number) => {
      assert.equal(invoice, job.invoice)
      await assertLocked(job)
    })
    await handler.handle(job, work)
    assert.equal(work.mock.callCount(), 1)
    await waitUntilFree(job)
  })
}

test("neither library takes over the other library's job", async () => {
  const job = await newJob(guide)
  await assert.rejects(guide.legacy.handle(job, unexpected), /identifier/)
  const disguised = { ...job, identifier: job.ticket }
  await assert.rejects(guide.legacy.handle(disguised, unexpected), TimeoutError)
  await assertLocked(job)

  const { identifier = '' } = await newJob(guide.legacy)
  await assert.rejects(guide.client.adopt(identifier), { name: 'InvalidArgumentError' })
})

test('a duplicate delivery runs with an identifier, but not with a ticket', async (t) => {
  const oldJob = await newJob(guide.legacy)
  const duplicate = t.mock.fn()
  await guide.handle(oldJob, () => guide.handle(oldJob, duplicate))
  assert.equal(duplicate.mock.callCount(), 1)

  const job = await newJob(guide)
  await guide.handle(job, () =>
    assert.rejects(guide.handle(job, unexpected), { ticketState: 'adopted' }),
  )
  await waitUntilFree(job)
  await guide.handle(job, unexpected)
})

test('a failed job runs again with a ticket, but not with an identifier', async (t) => {
  const [oldJob, job] = [await newJob(guide.legacy), await newJob(guide)]
  const fail = (): Promise<never> => Promise.reject(new Error('the bank is down'))
  for (const failing of [oldJob, job]) {
    await assert.rejects(guide.handle(failing, fail), /the bank is down/)
    await waitUntilFree(failing)
  }
  await assert.rejects(guide.handle(oldJob, unexpected), TimeoutError)
  const work = t.mock.fn(() => assertLocked(job))
  await guide.handle(job, work)
  assert.equal(work.mock.callCount(), 1)
})
