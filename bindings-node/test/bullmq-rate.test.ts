// Tests BullMQ's `rate` option, beyond the rows of tests/vectors/jobs.json.
// The rates have a period of an hour, so no test depends on timing. A test gives a job its turn by raising the limit.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'

import { DelayedError, Queue, Worker, type Job, type WorkerOptions } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, Guard, LockContendedError, Ticket, type Rate } from 'quorlock'
import {
  addLocked,
  addWithGuard,
  lockedProcessor,
  type Locked,
  type LockedProcessor,
  type LockedProcessorOptions,
} from 'quorlock/bullmq'
import { testClient } from 'quorlock/testing'
import { startServers, type Server } from 'quorlock-test-servers'

import { PATIENT, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

type Data = Locked<{ readonly tenant?: string }>
type Processor = LockedProcessor<{ readonly tenant?: string }, unknown>

const HOUR_MS = 3_600_000
const HOURLY = { perMs: HOUR_MS }
/** The longest delay of one requeue. */
const DELAY_MS = 900_000

let broker: Server
let redis: Redis
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
  redis = new Redis({ host: '127.0.0.1', port: broker.port })
})

after(async () => {
  redis.disconnect()
  await broker.stop()
})

/** A queue whose locks and rate are on the broker, under a separate prefix. */
class Shop {
  readonly name = `rate-${++last}`
  readonly connection = { host: '127.0.0.1', port: broker.port }
  readonly queue = new Queue<Data>(this.name, { connection: this.connection })
  readonly client = new Client(broker.url, { ...PATIENT, keyPrefix: `${this.name}:` })
  /** The IDs of the jobs whose work has run. */
  readonly runs: string[] = []
  limit = 1
  readonly #workers: Worker[] = []
  #manual: Worker | undefined

  constructor(t: TestContext) {
    t.after(async () => {
      await Promise.all([this.queue, ...this.#workers].map((each) => each.close()))
      await this.client.close()
    })
  }

  readonly rate = (): Rate => this.client.rate('api', this.limit, HOURLY)

  /** Counts a start regardless of the limit and the line. */
  async useStart(): Promise<void> {
    await this.client.rate('api', 1_000, HOURLY).acquire()
  }

  processor(options?: LockedProcessorOptions): Processor {
    const work = (job: Job, guard: Guard | null): Promise<unknown> => {
      this.runs.push(job.id ?? '')
      return Promise.resolve(guard === null ? 'unlocked' : guard.isAdopted)
    }
    return lockedProcessor(this.client, work, { rate: this.rate, ...options })
  }

  start(processor?: Processor | string, options?: Partial<WorkerOptions>): Worker {
    const worker = new Worker(this.name, processor, { connection: this.connection, ...options })
    this.#workers.push(worker)
    return worker
  }

  /** Fetches the next job, without waiting for its delay. */
  async next(): Promise<Job<Data>> {
    await this.queue.promoteJobs()
    return (await (this.#manual ??= this.start()).getNextJob('token')) as Job<Data>
  }

  add(tenant = 'acme'): Promise<Job<Data>> {
    return this.queue.add('call', { tenant } as Data)
  }

  async stored(job: { id?: string } | null): Promise<Job<Data>> {
    return (await this.queue.getJob(job?.id ?? '')) ?? assert.fail()
  }

  async delayMs(job: { id?: string } | null): Promise<number> {
    const score = await redis.zscore(this.queue.toKey('delayed'), job?.id ?? '')
    return Number(score) / 0x1000 - Date.now()
  }

  /** Returns the number of jobs in the rate's line. */
  async waiting(): Promise<number> {
    // The reply shows that the node has processed the client's earlier commands.
    await this.client.inspect('api')
    const [line] = await redis.keys(`*${this.name}:api*line*`)
    return line === undefined ? 0 : redis.zcard(line)
  }

  /** Resolves if the rate has exactly `count` starts left. */
  async expectStartsLeft(count: number): Promise<void> {
    for (let start = 0; start < count; start++) await this.rate().acquire({ waitMs: 0 })
    await assert.rejects(this.rate().acquire({ waitMs: 0 }), LockContendedError)
  }
}

test("a job over its tenant's rate frees the worker, and consumes no attempt", async (t) => {
  const shop = new Shop(t)
  const processor: Processor = lockedProcessor(
    shop.client,
    (_, guard) => Promise.resolve<unknown>(guard),
    {
      rate: (job: Job<Data>, client) => client.rate(`api:${job.data.tenant}`, 2, HOURLY),
    },
  )
  const jobs = []
  for (const tenant of ['big', 'big', 'big', 'big', 'small']) jobs.push(await shop.add(tenant))
  // The limiter has room only for the three jobs that run.
  shop.start(processor, { limiter: { max: 3, duration: HOUR_MS } })
  await waitUntil('three jobs complete', async () => (await shop.queue.getCompletedCount()) === 3)
  const states = await Promise.all(jobs.map((job) => job.getState()))
  assert.deepEqual(states, ['completed', 'completed', 'delayed', 'delayed', 'completed'])
  const waiting = await shop.stored(jobs[2] ?? null)
  assert.deepEqual([waiting.attemptsMade, waiting.attemptsStarted], [0, 1])
  assert.ok((await shop.delayMs(waiting)) > DELAY_MS / 2)
  assert.equal(shop.client.stats().rateWaits, 2)
})

test('a job whose key throws does not count, and leaves the line', async (t) => {
  const shop = new Shop(t)
  await shop.useStart()
  await shop.add()
  const processor = shop.processor({ key: () => 'account', busyMs: 1 })
  await assert.rejects(processor(await shop.next()), DelayedError)
  assert.equal(await shop.waiting(), 1)
  shop.limit = 2
  await assert.rejects(shop.processor({ key: () => assert.fail('bad') })(await shop.next()), /bad/)
  assert.equal(await shop.waiting(), 0)
  await shop.expectStartsLeft(1)
})

test('a job takes turns by its priority and the name of any published lock', async (t) => {
  const shop = new Shop(t)
  const { client, queue } = shop
  const groups = new Set<string>()
  const requestForJob = (_: string, group: string): Promise<number> => {
    groups.add(group)
    return Promise.resolve(0)
  }
  const processor = shop.processor({ rate: Object.assign(shop.rate(), { requestForJob }) })
  const locks = [
    client.multi(['move:acme:1', 'move:acme:2']),
    client.semaphore('permit:acme', 2),
    client.rwlock('file:acme').read(),
  ]
  for (const lock of locks) {
    await addWithGuard(queue, await lock.acquire(), 'call', {}, { job: { priority: 7 } })
    await processor(await shop.next())
  }
  await (await shop.add()).changePriority({ priority: 2 })
  await processor(await shop.next())
  assert.deepEqual(
    [...groups],
    ['7:move:acme', '7:permit:acme', '7:file:acme', `2:${shop.name}:call`],
  )
})

test('a parked job that is over its rate does not delay the other parked jobs', async (t) => {
  const shop = new Shop(t)
  // A reservation that is not released then outlasts the test.
  const prototype = Guard.prototype as unknown as { detachExactly(ms: number): Promise<Ticket> }
  const detach = Reflect.get(prototype, 'detachExactly')
  t.mock.method(prototype, 'detachExactly', function (this: Guard) {
    return detach.call(this, HOUR_MS)
  })
  const rate = (job: Job<Data>): Rate => shop.client.rate(job.data.tenant ?? '', 1, HOURLY)
  const permit = await shop.client.semaphore('account', 1).acquire()
  for (const tenant of ['big', 'big', 'big', 'big']) await shop.add(tenant)
  const small = await shop.add('small')
  shop.start(shop.processor({ rate, key: () => 'account', limit: 1 }))
  await waitUntil('all jobs are parked', async () => (await shop.queue.getDelayedCount()) === 5)
  await permit.release()
  await waitUntil('the last job completes', () => small.isCompleted(), 20_000)
  assert.deepEqual(shop.runs, ['1', '5'])
  assert.equal(await shop.queue.getDelayedCount(), 3)
})

test('parked jobs stay parked during a short wait for their rate, and keep their locks', async (t) => {
  const shop = new Shop(t)
  const { client, queue } = shop
  let [isReached, rejections] = [false, 0]
  const requestForJob = (): Promise<number> => {
    if (isReached) rejections++
    return Promise.resolve(isReached ? 110 : 0)
  }
  const big = Object.assign(client.rate('big', 100, { perMs: 1_000 }), { requestForJob })
  const rate = (job: Job<Data>): Rate => (job.data.tenant === 'small' ? shop.rate() : big)
  const publish = (name: string) =>
    addLocked(queue, client.mutex(name), 'call', {}, { ttlMs: 20_000 })
  const permit = await client.semaphore('account', 1).acquire()
  const jobs = [await publish('first'), await publish('second')]
  shop.start(shop.processor({ rate, key: () => 'account', limit: 1 }))
  await waitUntil('two jobs are parked', async () => (await queue.getDelayedCount()) === 2)
  isReached = true
  await permit.release()
  jobs.push(await publish('third'))
  await waitUntil('three jobs are parked', async () => (await queue.getDelayedCount()) === 3)
  rejections = 0
  await waitUntil('the worker keeps asking the rate', () => rejections >= 10)
  for (const job of jobs) {
    assert.equal((await shop.stored(job)).attemptsStarted, 1)
    const lockMs = await redis.pttl(`${shop.name}:${job?.data.quorlock.resource}`)
    assert.ok(lockMs > (await shop.delayMs(job)))
  }

  // A job with another rate does not wait behind them.
  const other = await client.semaphore('account', 1).acquire()
  const small = await shop.add('small')
  await waitUntil('that job is parked', () => small.isDelayed())
  await other.release()
  await waitUntil('that job completes', () => small.isCompleted(), 20_000)
  assert.deepEqual(shop.runs, [small.id])
  isReached = false
  await waitUntil('all jobs run', () => shop.runs.length === 4, 20_000)
})

test('with maxStartedAttempts, a job waits in its worker until its turn or a shutdown', async (t) => {
  const shop = new Shop(t)
  const rate = (job: Job<Data>): Rate =>
    shop.client.rate('api', 1, job.data.tenant === 'slow' ? HOURLY : { perMs: 300 })
  for (const tenant of ['fast', 'fast', 'slow']) await shop.add(tenant)
  const slow = await shop.add('slow')
  const worker = shop.start(shop.processor({ rate }), { maxStartedAttempts: 1 })
  await waitUntil('the last job starts', () => slow.isActive())
  await worker.close()
  assert.deepEqual([shop.runs, await slow.getState()], [['1', '2', '3'], 'delayed'])
})

test('an outage of the rate, or a closed client, requeues the job with its lock', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_JOBS_PUT_OFF')
  const shop = new Shop(t)
  const [server] = await startServers(1)
  const remote = new Client(server.url, PATIENT)
  const rate = remote.rate('api', 100, HOURLY)
  await rate.acquire()
  await addLocked(shop.queue, shop.client.mutex('pay'), 'call', {})
  await shop.add()
  // The server stops when the first job has adopted its ticket.
  const adopt = shop.client.adopt.bind(shop.client)
  const stopping = (ticket: Ticket): Promise<Guard> => adopt(ticket).finally(() => server.stop())
  t.mock.method(shop.client, 'adopt', stopping, { times: 1 })
  for (const isClosed of [false, true]) {
    if (isClosed) await remote.close()
    for (const job of [await shop.next(), await shop.next()])
      await assert.rejects(shop.processor({ rate })(job), DelayedError)
  }
  assert.deepEqual(shop.runs, [])
  assert.match(warnings().join(), /rates are unavailable/)
  shop.limit = 2
  const results = []
  for (const job of [await shop.next(), await shop.next()])
    results.push(await shop.processor()(job))
  assert.deepEqual(new Set(results), new Set([true, 'unlocked']))
})

test('a sandboxed job waits for its rate, and keeps its lock', async (t) => {
  const shop = new Shop(t)
  process.env.QUORLOCK_SANDBOX_NODE = broker.url
  await using client = new Client(broker.url, PATIENT)
  await client.rate('sandboxed', 1, HOURLY).acquire()
  // BullMQ passes these flags to its worker thread, which rejects --expose-gc.
  const flags = process.execArgv.splice(0)
  t.after(() => process.execArgv.push(...flags))
  const job = await addLocked(shop.queue, client.mutex('sandboxed'), 'call', {})
  shop.start(join(__dirname, 'bullmq-rate-sandboxed.js'), { useWorkerThreads: true })
  await waitUntil('the job waits', () => job?.isDelayed())
  assert.ok((await redis.pttl('sandboxed')) > DELAY_MS)
  await job?.promote()
  await waitUntil('the job completes', () => job?.isCompleted())
  assert.equal((await shop.stored(job)).returnvalue, true)
})

test('a mock job over its rate is rejected', async (t) => {
  const client = testClient(t)
  const rate = client.rate('api', 1, HOURLY)
  const processor = lockedProcessor(client, () => Promise.resolve('ran'), { rate })
  assert.equal(await processor({ data: {} } as never), 'ran')
  await assert.rejects(processor({ data: {} } as never), {
    name: 'LockContendedError',
    message: /over the rate "api"/,
  })
})

test('an invalid rate fails the startup', (t) => {
  const client = testClient(t)
  const cases: [rate: unknown, message: RegExp][] = [
    ...[5, null, '5/s', { limit: 5, perMs: 1_000 }, client.mutex('api')].map(
      (rate): [unknown, RegExp] => [rate, /must be the result of client\.rate\(\)/],
    ),
    [client.rate('api:{tenant}', 5, HOURLY), /"\{tenant\}".*share one rate/],
    [client.rate('api:${job.data.tenant}', 5, HOURLY), /share one rate/],
  ]
  for (const [rate, message] of cases) {
    const create = () => lockedProcessor(client, () => Promise.resolve(), { rate: rate as Rate })
    assert.throws(create, { name: 'InvalidArgumentError', field: 'processor.rate', message })
  }
})

test('a function that returns no rate fails the job, and releases its lock', async (t) => {
  const shop = new Shop(t)
  const cases: [rate: () => unknown, message: RegExp][] = [
    [() => undefined, /must return the result of client\.rate\(\)/],
    [() => Promise.resolve(shop.rate()), /must be synchronous/],
    [() => shop.client.rate('api:', 1, HOURLY), /empty segment/],
    [() => shop.client.rate('api:${job.data.tenant}', 1, HOURLY), /is not filled in/],
  ]
  for (const [rate, message] of cases) {
    assert.ok(await addLocked(shop.queue, shop.client.mutex('pay'), 'call', {}))
    await assert.rejects(shop.processor({ rate: rate as () => Rate })(await shop.next()), message)
  }
  assert.deepEqual(shop.runs, [])
})
