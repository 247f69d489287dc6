// Tests the steps between a BullMQ publisher and its worker. The rules that all queues share are in bullmq-table.test.ts.
import assert from 'node:assert/strict'
import { after, before, test, type TestContext } from 'node:test'

import { DelayedError, Queue, Worker, type Job, type JobsOptions } from 'bullmq'
import { Client, LeaseLostError, Ticket, type Guard, type Once } from 'quorlock'
import {
  addLocked,
  addWithGuard,
  giveBack,
  lockedProcessor,
  type Locked,
  type LockedProcessorOptions,
  type LockedQueue,
  type LockedWork,
} from 'quorlock/bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { hasBullmq } from './bullmq-version.js'
import { memory } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

type Data = Locked<object>
type Work = LockedWork<object, unknown>
type Options = LockedProcessorOptions<number, string | Once | undefined>

let broker: Server
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
})

after(() => broker.stop())

const decline: Work = () => Promise.reject(new Error('declined'))
const never: Work = () => assert.fail('the work must not run')
const resourceOf: Work = (_, guard) => Promise.resolve(guard.resource)

/** A queue with its own lock node, whose jobs the test delivers one by one. */
class Bench {
  readonly client = new Client(memory())
  readonly connection = { host: '127.0.0.1', port: broker.port }
  readonly queue = new Queue<Data>(`protocol-${++last}`, { connection: this.connection })
  readonly worker = new Worker<Data>(this.queue.name, undefined, { connection: this.connection })
  readonly mutex = this.client.mutex('payment')
  readonly once = this.client.once('payment', 60_000)

  constructor(t: TestContext) {
    t.after(() => Promise.all([this.worker.close(), this.queue.close(), this.client.close()]))
  }

  async publish(lock: Bench['mutex' | 'once'], job?: JobsOptions): Promise<Job<Data>> {
    return (await addLocked(this.queue, lock, 'pay', {}, { job })) ?? assert.fail('a duplicate')
  }

  async next(): Promise<Job<Data>> {
    await this.queue.promoteJobs()
    return this.worker.getNextJob('token')
  }

  /** Processes the next job as a worker would. Returns its result or its error. */
  async deliver(work: Work, options?: Options): Promise<unknown> {
    const job = await this.next()
    try {
      const result = await lockedProcessor(this.client, work, { busyMs: 1, ...options })(job)
      await job.moveToCompleted(result, 'token', false)
      return result
    } catch (error) {
      if (!(error instanceof DelayedError)) await job.moveToFailed(error as Error, 'token', false)
      return error
    }
  }

  async ticketOf({ id = '' }: Job): Promise<string> {
    return (await this.queue.getJob(id))?.data.quorlock.ticket ?? ''
  }
}

test("the lock gets the ticket's TTL only after BullMQ has the job", async (t) => {
  const { client, queue, mutex } = new Bench(t)
  const leftMs = async (): Promise<number> =>
    (await client.locks()).locks[0]?.holders[0]?.remainingMs ?? NaN
  const add = queue.add.bind(queue)
  t.mock.method(queue, 'add', async (...job: Parameters<typeof add>) => {
    assert.ok((await leftMs()) <= 10_000)
    return add(...job)
  })
  const options = { ttlMs: 600_000 }
  for (const publish of [
    () => addLocked(queue, mutex, 'pay', {}, options),
    async () => addWithGuard(queue, await mutex.acquire(), 'pay', {}, options),
  ]) {
    const job = await publish()
    assert.ok((await leftMs()) > 500_000)
    assert.ok(job && (await giveBack(client, job)))
  }
})

test('addLocked reads a job back only if BullMQ can have ignored it', async (t) => {
  const { client, queue, connection } = new Bench(t)
  const publish = (to: LockedQueue<object>): Promise<unknown> =>
    addLocked(to, client.mutex(`payment:${++last}`), 'pay', {})
  const getJob = t.mock.method(queue, 'getJob')
  assert.ok(await publish(queue))
  assert.equal(getJob.mock.callCount(), 0)

  const defaultJobOptions: object = { deduplication: { id: 'default' } }
  const withDefault = new Queue<Data>(queue.name, { connection, defaultJobOptions })
  t.after(() => withDefault.close())
  const wrapper: LockedQueue<object> = {
    add: (name, data) => queue.add(name, data, { jobId: 'wrapper' }),
    getJob: (id) => queue.getJob(id),
  }
  for (const other of hasBullmq('5.40.0') ? [withDefault, wrapper] : [wrapper]) {
    assert.ok(await publish(other))
    assert.equal(await publish(other), null)
  }
})

test('addLocked calls tryAcquire of a mutex whose methods are all stubs', async (t) => {
  const { queue, mutex } = new Bench(t)
  const stubs = {
    tryAcquire: () => Promise.resolve(null),
    publish: t.mock.fn(),
    acquireToPublish: t.mock.fn(),
  }
  const stubInstance = Object.assign(
    Object.create(Object.getPrototypeOf(mutex) as object) as object,
    stubs,
  )
  const proxy = new Proxy({}, { has: () => true, get: () => stubs.tryAcquire })
  for (const mock of [stubs, stubInstance, proxy])
    assert.equal(await addLocked(queue, mock as never, 'pay', {}), null)
})

test('addWithGuard publishes a run-once guard, and records nothing if it fails', async (t) => {
  const bench = new Bench(t)
  const begin = async (): Promise<Guard> => (await bench.once.begin()) ?? assert.fail('done')
  await assert.rejects(addWithGuard(bench.queue, await begin(), 'pay', []), { field: 'data' })
  assert.ok(await addWithGuard(bench.queue, await begin(), 'pay', {}))
  assert.equal(await bench.deliver(resourceOf), 'payment')
  assert.equal(await bench.once.isDone(), true)
})

test('a job can pass its lock on to the next job, and a run-once lock is done after the last', async (t) => {
  for (const kind of ['mutex', 'once'] as const) {
    const bench = new Bench(t)
    await bench.publish(bench[kind])
    const passOn: Work = async (_, guard) =>
      (await addWithGuard(bench.queue, guard, 'next', {}))?.name
    assert.equal(await bench.deliver(passOn), 'next')
    assert.equal(await bench.deliver(passOn), 'next')
    assert.equal(await bench.deliver((_, guard) => Promise.resolve(guard.isAdopted)), true)
    assert.equal(await bench.once.isDone(), kind === 'once')
  }
})

test('the stored ticket of a failing job is usable at each of its updates', async (t) => {
  for (const kind of ['mutex', 'once'] as const) {
    for (const isStored of [false, true]) {
      const bench = new Bench(t)
      await bench.publish(bench[kind], { attempts: 2 })
      const error = await bench.deliver((job) => {
        const update = job.updateData.bind(job)
        job.updateData = async (data) => {
          if (isStored) await update(data)
          throw new Error('the broker is down')
        }
        throw new Error('declined')
      })
      assert.equal((error as Error).name, 'Error', 'BullMQ may retry')
      assert.equal(await bench.deliver(resourceOf), 'payment')
    }
  }
})

test("a delivery that read a retired ticket runs with the retry's ticket", async (t) => {
  const bench = new Bench(t)
  const stale = await bench.publish(bench.mutex, { attempts: 2 })
  await bench.deliver(decline)
  assert.equal(await lockedProcessor(bench.client, resourceOf)(stale), 'payment')
})

test("each retry has the first ticket's TTL plus its backoff", async (t) => {
  const bench = new Bench(t)
  const job = { attempts: 3, backoff: 2_000, delay: 7_000 }
  const acquire = { ttlMs: 45_000 }
  for (const [publish, ttlMs] of [
    [() => bench.publish(bench.once, job), 602_000],
    [() => addLocked(bench.queue, bench.mutex, 'pay', {}, { job, ttlMs: 90_000 }), 92_000],
    [
      () => addLocked(bench.queue, bench.mutex, 'pay', {}, { job: { ...job, delay: 0 }, acquire }),
      47_000,
    ],
  ] as const) {
    const published = (await publish()) ?? assert.fail()
    for (let attempt = 0; attempt < 2; attempt++) {
      await bench.deliver(decline)
      assert.equal(Ticket.decode(await bench.ticketOf(published)).ttlMs, ttlMs)
    }
    await bench.deliver(decline)
  }
})

test('a run-once job keeps its ticket after its last failure, for a manual retry', async (t) => {
  const bench = new Bench(t)
  const job = await bench.publish(bench.once)
  await bench.deliver(decline)
  assert.ok(Ticket.decode(await bench.ticketOf(job)).isOnce)
  await job.retry()
  assert.equal(await bench.deliver(resourceOf, { whenExpired: 'fail' }), 'payment')
  assert.equal(await bench.once.isDone(), true)
})

test('a duplicate run-once job from a wrapped queue is skipped, and not taken for a copy', async (t) => {
  const bench = new Bench(t)
  const { queue } = bench
  const wrapper = { add: queue.add.bind(queue), getJob: queue.getJob.bind(queue) }
  await giveBack(bench.client, (await addLocked(wrapper, bench.once, 'pay', {})) ?? assert.fail())
  await bench.once.run(() => undefined)
  assert.equal(await bench.deliver(never), undefined)
})

test('a run-once key with the name of a mutex ticket records the job', async (t) => {
  const bench = new Bench(t)
  const key = (): Once => bench.once
  await bench.publish(bench.mutex, { attempts: 2 })
  await bench.deliver(decline, { key })
  assert.equal(await bench.deliver(resourceOf, { key }), 'payment')
  await bench.publish(bench.mutex)
  assert.equal(await bench.deliver(never, { key }), undefined)
  assert.ok(await bench.mutex.tryAcquire().then((guard) => guard?.release()))
})

test('a run-once key with another name is recorded only after success', async (t) => {
  const bench = new Bench(t)
  const order = bench.client.once('order', 60_000)
  const key = (): Once => order
  await bench.publish(bench.mutex, { attempts: 2 })
  await bench.deliver(decline, { key })
  assert.equal(await bench.deliver(resourceOf, { key }), 'payment')
  await bench.publish(bench.mutex)
  assert.equal(await bench.deliver(never, { key }), undefined)
  await bench.publish(bench.mutex)
})

test('a run-once key is rejected with limit, and inside a multi-resource lock', async (t) => {
  const bench = new Bench(t)
  const key = (): Once => bench.once
  await bench.queue.add('pay', {} as Data)
  assert.match(String(await bench.deliver(never, { key, limit: 2 })), /a string if limit is set/)
  const guard = await bench.client.multi(['payment', 'other']).acquire()
  await addWithGuard(bench.queue, guard, 'pay', {})
  assert.match(String(await bench.deliver(never, { key })), /multi-resource lock/)
})

test('fence and check cover both locks of a job, and done is recorded once', async (t) => {
  for (const limit of [undefined, 2]) {
    const bench = new Bench(t)
    await bench.publish(bench.once)
    const work: Work = async (_, guard, signal) => {
      await using nested = guard.reenter()
      const tables: unknown[] = []
      const execute = (sql: string): unknown => tables.push(/INTO (\w+)/.exec(sql)?.[1])
      await nested.fence(execute, { dialect: 'sqlite', done: 'payment' })
      assert.deepEqual(tables.filter(Boolean), [
        'quorlock_fences',
        'quorlock_fences',
        'quorlock_done',
      ])
      await bench.client.simulateLoss('account')
      assert.ok(signal.aborted)
      await assert.rejects(guard.fence(execute, { dialect: 'sqlite' }), LeaseLostError)
      assert.throws(guard.check.bind(guard), LeaseLostError)
    }
    const error = await bench.deliver(work, { key: () => 'account', limit })
    assert.ok(error instanceof LeaseLostError, String(error))
    assert.equal(await bench.once.isDone(), false)
  }
})

test('a job with a ticket runs if its key yields no name, and an invalid name warns', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_KEY_MISMATCH')
  const bench = new Bench(t)
  for (const [key, count] of [
    [() => undefined, 0],
    [() => assert.fail(), 0],
    [() => 'account:undefined', 1],
  ] as const) {
    await bench.publish(bench.mutex)
    assert.equal(await bench.deliver(resourceOf, { key }), 'payment')
    assert.equal(warnings().length, count)
  }
})
