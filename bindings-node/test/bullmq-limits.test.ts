import assert from 'node:assert/strict'
import { after, before, describe, test, type TestContext } from 'node:test'

import { DelayedError, Queue, Worker, type Job, type WorkerOptions } from 'bullmq'
import { Client, InvalidArgumentError, LeaseLostError } from 'quorlock'
import {
  addLocked,
  addWithGuard,
  lockedProcessor,
  type Locked,
  type LockedProcessor,
  type LockedProcessorOptions,
  type LockedWork,
} from 'quorlock/bullmq'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { later, memory, waitUntil } from './nodes.js'

interface Import {
  readonly customer: string
}
type Data = Locked<Import>
type Work = LockedWork<Import, unknown>

const key = (job: Job<Import>): string => `customer:${job.data.customer}`
const resourceOf: Work = (_, guard) => Promise.resolve(guard.resource)

let broker: Server
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
})

after(() => broker.stop())

/** A queue with its own lock node. Each worker has a separate client, like a separate process. */
class Fleet {
  readonly #nodes = memory()
  readonly #connection = { host: '127.0.0.1', port: broker.port }
  readonly #clients: Client[] = []
  readonly #workers: Worker[] = []
  readonly queue = new Queue<Data>(`limits-${++last}`, { connection: this.#connection })
  readonly client = this.newClient()

  constructor(t: TestContext) {
    t.after(async () => {
      await Promise.all([this.queue, ...this.#workers].map((each) => each.close()))
      await Promise.all(this.#clients.map((client) => client.close()))
    })
  }

  newClient(): Client {
    const client = new Client(this.#nodes)
    this.#clients.push(client)
    return client
  }

  processor(work: Work, options?: LockedProcessorOptions): LockedProcessor<Import, unknown> {
    return lockedProcessor(this.newClient(), work, { key, ...options })
  }

  /** Starts a worker. Without a processor, the test fetches jobs manually. */
  start(processor?: LockedProcessor<Import, unknown>, options?: Partial<WorkerOptions>): Worker {
    const all = { connection: this.#connection, concurrency: 4, ...options }
    const worker = new Worker(this.queue.name, processor, all)
    this.#workers.push(worker)
    return worker
  }

  add(customer: string, count = 1): Promise<Job<Data>[]> {
    const job = { name: 'import', data: { customer } as Data }
    return this.queue.addBulk(Array.from({ length: count }, () => job))
  }

  /** Waits until the job has completed or failed, and returns its stored state. */
  async finished(job: { id?: string } | null | undefined): Promise<Job<Data>> {
    const id = job?.id ?? ''
    await waitUntil('the job finishes', async () =>
      ['completed', 'failed'].includes(await this.queue.getJobState(id)),
    )
    return (await this.queue.getJob(id)) ?? assert.fail()
  }

  /** Delivers the only job of the queue to `processor`, without waiting for the job's delay. */
  async deliver(worker: Worker, processor: LockedProcessor<Import, unknown>): Promise<unknown> {
    await this.queue.promoteJobs()
    const job = (await worker.getNextJob('token')) as Job<Data>
    return processor(job)
  }

  async logs(job: { id?: string } | undefined): Promise<string[]> {
    return (await this.queue.getJobLogs(job?.id ?? '')).logs
  }
}

/** Counts the jobs that run concurrently. The first jobs wait for each other, so that they reach `limit`. */
class Overlap {
  readonly ids: string[] = []
  max = 0
  #running = 0

  constructor(readonly limit: number) {}

  readonly work = async (job: Job): Promise<void> => {
    this.ids.push(job.id ?? '')
    this.max = Math.max(this.max, ++this.#running)
    await later(30)
    await waitUntil('the limit is reached', () => this.max >= this.limit)
    this.#running--
  }
}

void describe('limits per key', { concurrency: true, timeout: 120_000 }, () => {
  for (const limit of [undefined, 1, 2]) {
    test(`limit ${limit} is never exceeded, and a requeue consumes no attempt`, async (t) => {
      const fleet = new Fleet(t)
      const overlap = new Overlap(limit ?? 1)
      const jobs = await fleet.add('a', 12)
      for (let i = 0; i < 2; i++) fleet.start(fleet.processor(overlap.work, { limit }))
      const finished = await Promise.all(jobs.map((job) => fleet.finished(job)))
      assert.equal(overlap.max, limit ?? 1)
      assert.deepEqual(overlap.ids.toSorted(), jobs.map((job) => job.id).toSorted())
      assert.ok(finished.some((job) => job.attemptsStarted > 1))
      for (const job of finished) {
        assert.deepEqual([job.attemptsMade, job.failedReason], [1, undefined])
        assert.deepEqual(job.data, { customer: 'a' })
      }
    })
  }

  test('LockedWorkerHost applies its limit', async (t) => {
    const fleet = new Fleet(t)
    const overlap = new Overlap(2)
    class Host extends LockedWorkerHost<Import, unknown> {
      work(job: Job): Promise<void> {
        return overlap.work(job)
      }
    }
    const host = new Host(fleet.client, { key, limit: 2 })
    const jobs = await fleet.add('a', 6)
    fleet.start((job, token, signal) => host.process(job, token, signal))
    for (const job of jobs) await fleet.finished(job)
    assert.deepEqual([overlap.max, overlap.ids.length], [2, 6])
  })

  test('the backlog of one key does not block another key', async (t) => {
    const fleet = new Fleet(t)
    const backlog = await fleet.add('big', 12)
    const [small] = await fleet.add('small')
    // No job of the backlog finishes before the job that was queued after them.
    const work: Work = async (job) => {
      if (job.data.customer === 'big') await fleet.finished(small)
    }
    fleet.start(fleet.processor(work, { limit: 2 }), { concurrency: 6 })
    for (const job of backlog) assert.equal((await fleet.finished(job)).failedReason, undefined)
  })

  test('a job keeps its turn on another worker, but not for a retry', async (t) => {
    const fleet = new Fleet(t)
    const [job] = await fleet.add('a')
    const worker = fleet.start()
    const deliver = (work: Work): Promise<unknown> =>
      fleet.deliver(worker, fleet.processor(work, { limit: 1, acquire: { waitMs: 0 } }))
    const semaphore = fleet.client.semaphore('customer:a', 1)
    const requeueTwice = async (): Promise<void> => {
      const permit = await semaphore.acquire()
      await assert.rejects(deliver(resourceOf), DelayedError)
      await job?.log('a line from the application')
      await assert.rejects(deliver(resourceOf), DelayedError)
      await permit.release()
    }
    const retry: Work = async (running) => {
      await running.moveToDelayed(Date.now() + 60_000, 'token')
      throw new Error('retry')
    }
    await requeueTwice()
    await assert.rejects(deliver(retry), /retry/)
    await assert.rejects(deliver(retry), /retry/)
    await requeueTwice()
    const lines = (await fleet.logs(job)).filter((line) => line.startsWith('quorlock'))
    const [first, second] = [lines[0], lines[2]].map((line) => line?.split(' ').at(-1))
    assert.deepEqual(lines, [
      `quorlock: waiting for lock "customer:a" with turn ${first}`,
      `quorlock: acquired lock "customer:a" with turn ${first}`,
      `quorlock: waiting for lock "customer:a" with turn ${second}`,
    ])
    assert.notEqual(first, second)
  })

  test('a damaged turn is ignored, and busyMs uses no turn', async (t) => {
    const fleet = new Fleet(t)
    const [job] = await fleet.add('a')
    const worker = fleet.start()
    const permit = await fleet.client.semaphore('customer:a', 1).acquire()
    const fixed = fleet.processor(resourceOf, { limit: 1, busyMs: 60_000 })
    await assert.rejects(fleet.deliver(worker, fixed), DelayedError)
    assert.deepEqual(await fleet.logs(job), [])
    await job?.log('quorlock: waiting for lock "customer:a" with turn 9999999999999999')
    await permit.release()
    const processor = fleet.processor(resourceOf, { limit: 1 })
    assert.equal(await fleet.deliver(worker, processor), 'customer:a')
  })

  test('with maxStartedAttempts, a job waits for its turn in the worker', async (t) => {
    const fleet = new Fleet(t)
    const overlap = new Overlap(2)
    const jobs = await fleet.add('a', 6)
    const options = { maxStartedAttempts: 1, concurrency: 6 }
    fleet.start(fleet.processor(overlap.work, { limit: 2 }), options)
    for (const job of jobs) await fleet.finished(job)
    assert.deepEqual([overlap.max, overlap.ids.length], [2, 6])
  })

  test('a job with a ticket holds its lock and a permit', async (t) => {
    const fleet = new Fleet(t)
    const overlap = new Overlap(2)
    // The last lock has the same name as the semaphore.
    const names = ['file:1', 'file:2', 'file:3', 'file:4', 'file:5', 'customer:a']
    const publish = (name: string): Promise<Job<Data> | null> =>
      addLocked(fleet.queue, fleet.client.mutex(name), name, { customer: 'a' }, { ttlMs: 600_000 })
    const jobs = await Promise.all(names.map(publish))
    const work: Work = async (job, guard) => {
      await overlap.work(job)
      return [guard.resource, guard.isAdopted]
    }
    fleet.start(fleet.processor(work, { limit: 2 }), { concurrency: 6 })
    for (const job of jobs) {
      assert.deepEqual((await fleet.finished(job)).returnvalue, [job?.name, true])
      assert.doesNotMatch((await fleet.logs(job ?? undefined)).join(), /key\(\) returned/)
    }
    assert.equal(overlap.max, 2)
    const permits = await fleet.client.semaphore('customer:a', 2).tryAcquire({ permits: 2 })
    await (permits ?? assert.fail('a permit was not released')).release()
  })

  test('a job whose ticket is in use or spent releases its permit', async (t) => {
    const fleet = new Fleet(t)
    const [worker, mutex] = [fleet.start(), fleet.client.mutex('file')]
    const job = await addLocked(fleet.queue, mutex, 'import', { customer: 'a' }, { ttlMs: 600_000 })
    const processor = fleet.processor(() => assert.fail(), { limit: 1 })
    const isFree = (): Promise<boolean> =>
      fleet.client.semaphore('customer:a', 1).using({ waitMs: 0 }, () => true)
    const stalled = await fleet.client.adopt(job?.data.quorlock.ticket ?? '')
    await assert.rejects(fleet.deliver(worker, processor), DelayedError)
    assert.ok(await isFree())
    await stalled.release()
    assert.equal(await fleet.deliver(worker, processor), undefined)
    assert.ok(await isFree())
  })

  test('losing only the permit aborts and fails a job with a ticket', async (t) => {
    const fleet = new Fleet(t)
    const [worker, mutex] = [fleet.start(), fleet.client.mutex('file')]
    await addLocked(fleet.queue, mutex, 'import', { customer: 'a' }, { ttlMs: 600_000 })
    const work: Work = async (_, guard, signal) => {
      await guard.extend({ ttlMs: 600_000 })
      await waitUntil('the signal is aborted', () => signal.aborted)
      assert.ok(guard.isHeld)
    }
    const processor = fleet.processor(work, { limit: 1, acquire: { ttlMs: 2_000, renew: false } })
    await assert.rejects(fleet.deliver(worker, processor), (error) => {
      assert.ok(error instanceof LeaseLostError)
      assert.match(error.message, /customer:a/)
      return true
    })
  })

  test('a job that was published with a permit of its own limit fails', async (t) => {
    const fleet = new Fleet(t)
    const semaphore = fleet.client.semaphore('customer:a', 1)
    const [permit, data] = [await semaphore.acquire(), { customer: 'a' }]
    const job = await addWithGuard(fleet.queue, permit, 'import', data, { ttlMs: 600_000 })
    fleet.start(fleet.processor(resourceOf, { limit: 1 }))
    assert.match((await fleet.finished(job)).failedReason, /needs a second permit/)
    await (await semaphore.acquire()).release()
  })

  test('an invalid limit is rejected when the processor is created', (t) => {
    const { client } = new Fleet(t)
    const limits = [0, -1, 1.5, 1_001, NaN, '2', null].map((limit) => ({ key, limit }))
    const others = [{ limit: 2 }, { limit: 2, whenUnlocked: 'run' }, { key, permits: 2 }]
    for (const options of [...limits, ...others]) {
      assert.throws(
        () => lockedProcessor(client, resourceOf, options as LockedProcessorOptions),
        (error) => error instanceof InvalidArgumentError && error.message.includes('limit'),
      )
    }
  })
})
