import 'reflect-metadata'

import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { after, before, test, type TestContext } from 'node:test'

import { BullModule, Processor } from '@nestjs/bullmq'
import { Test } from '@nestjs/testing'
import {
  DelayedError,
  Queue,
  UnrecoverableError,
  Worker,
  type Job,
  type JobsOptions,
  type Processor as Process,
} from 'bullmq'
import { Redis } from 'ioredis'
import {
  Client,
  InvalidArgumentError,
  LeaseLostError,
  NotHeldError,
  Ticket,
  type Guard,
} from 'quorlock'
import {
  addLocked,
  addWithGuard,
  lockedProcessor,
  type Locked,
  type LockedProcessorOptions,
  type LockedQueue,
  type LockedWork,
} from 'quorlock/bullmq'
import { currentGuard, QuorlockModule } from 'quorlock/nestjs'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { long, startServers, type Server } from 'quorlock-test-servers'

import { hasBullmq } from './bullmq-version.js'
import { later, waitUntil } from './nodes.js'

interface Order {
  readonly amount: number
}

let broker: Server
let nodes: Server[]
let client: Client
/** A client whose only node is the broker. `expire` cannot miss a key that reaches a slow node late. */
let singleNode: Client
let last = 0

before(async () => {
  ;[[broker], nodes] = await Promise.all([startServers(1), startServers(3)])
  client = new Client(urls())
  singleNode = new Client(broker.url)
})

after(async () => {
  await Promise.all([client.close(), singleNode.close()])
  await Promise.all([broker, ...nodes].map((server) => server.stop()))
})

function urls(): string[] {
  return nodes.map((node) => node.url)
}

const connection = (): { host: string; port: number; maxRetriesPerRequest: null } => ({
  host: '127.0.0.1',
  port: broker.port,
  maxRetriesPerRequest: null,
})

/** A queue and a worker on it. */
class Line {
  readonly queue: Queue<Locked<Order>>
  readonly #workers: Worker<Locked<Order>, unknown>[] = []

  constructor(
    t: TestContext,
    private readonly by = client,
  ) {
    t.after(() => this.close())
    this.queue = new Queue(`orders-${++last}`, { connection: connection() })
  }

  work<R>(work: LockedWork<Order, R>, options?: LockedProcessorOptions): void {
    const process = lockedProcessor(this.by, work, { busyMs: 50, ...options })
    const worker = new Worker<Locked<Order>, unknown>(
      this.queue.name,
      process as Process<Locked<Order>, unknown>,
      { connection: connection(), concurrency: 2 },
    )
    worker.on('error', () => undefined)
    this.#workers.push(worker)
  }

  async publish(job?: JobsOptions): Promise<Job<Locked<Order>> | null> {
    const mutex = this.by.mutex(`payment:${this.queue.name}`)
    return addLocked(this.queue, mutex, 'charge', { amount: 5 }, { job })
  }

  /** A job whose ticket has run out. */
  async publishLate(): Promise<Job<Locked<Order>> | null> {
    const job = await this.publish()
    const taken = await this.by.adopt(job?.data.quorlock.ticket ?? '')
    taken.abandon()
    await waitUntil(
      'the lock is free',
      async () => (await this.by.inspect(taken.resource)).holder === null,
    )
    return job
  }

  /** The job once it is in one of `states`. */
  async until(id: string | undefined, ...states: string[]): Promise<Job<Locked<Order>>> {
    return waitUntil(`job ${id} is ${states.join(' or ')}`, async () => {
      const state = await this.queue.getJobState(id ?? '')
      return states.includes(state) ? this.queue.getJob(id ?? '') : undefined
    })
  }

  /** The finished job once it was delivered again, as by a queue that delivers twice. */
  async again(job: Job<Locked<Order>>): Promise<Job<Locked<Order>>> {
    await job.retry('completed')
    return this.until(job.id, 'completed', 'failed')
  }

  async close(): Promise<void> {
    await Promise.all(this.#workers.map((worker) => worker.close()))
    await this.queue.close()
  }
}

test('a job delivered again after its work was done does nothing', async (t) => {
  const line = new Line(t)
  let works = 0
  line.work(() => Promise.resolve(++works))
  const job = await line.until((await line.publish())?.id, 'completed')
  const asleep = await line.queue.getJob(job.id ?? '')
  assert.ok(asleep)
  const again = await line.again(job)
  assert.equal(await again.getState(), 'completed')
  assert.equal(works, 1)
  const { logs } = await line.queue.getJobLogs(job.id ?? '')
  assert.match(logs.join(), /^quorlock: skipped, because an earlier delivery/)
  // A delivery that still knows the result does not lose it.
  const process = lockedProcessor<Order, unknown>(client, () => Promise.resolve(++works))
  assert.equal(await process(asleep), 1)
  assert.equal(works, 1)
})

test('a job delivered again while its work is done waits, and then does nothing', async (t) => {
  const line = new Line(t)
  let works = 0
  let finish = (): void => undefined
  const finished = new Promise<void>((resolve) => {
    finish = resolve
  })
  const job = await line.publish()
  assert.ok(job)
  line.work(async () => {
    works++
    await finished
  })
  const twin = await line.until(job.id, 'active')
  await waitUntil('the job starts', () => works > 0)
  let delays = 0
  twin.moveToDelayed = () => {
    delays++
    return Promise.resolve()
  }
  const process = lockedProcessor<Order, unknown>(client, () => Promise.resolve(++works))
  await assert.rejects(process(twin), DelayedError)
  assert.equal(delays, 1)
  finish()
  await line.until(job.id, 'completed')
  assert.equal(await process(twin), undefined)
  assert.equal(works, 1)
})

test('a job that waited longer than its ticket fails if asked, and says what to do', async (t) => {
  const line = new Line(t, singleNode)
  const job = await line.publish({ attempts: 3 })
  assert.ok(job)
  await expire(job.data.quorlock.ticket ?? '')
  line.work(() => Promise.resolve(), { whenExpired: 'fail' })
  const failed = await line.until(job.id, 'failed', 'completed')
  assert.match(failed.failedReason, /has expired or was released.*ttlMs.*whenExpired: 'acquire'/)
  assert.equal(failed.attemptsMade, 1, 'another try would find the same')
})

test('the lock of a delayed job is kept until it is due, and for its ttl after that', async (t) => {
  const line = new Line(t)
  const day = 86_400_000
  const ttlOf = async (delay: number | undefined, ttlMs?: number, queue = line.queue) => {
    const mutex = client.mutex(`delayed:${++last}`)
    const options = { ttlMs, job: { delay }, acquire: { ttlMs: 20_000 } }
    const job = await addLocked(queue, mutex, 'charge', { amount: 5 }, options)
    return Ticket.decode(job?.data.quorlock.ticket ?? '').ttlMs
  }
  assert.equal(await ttlOf(undefined, 23_000), 23_000)
  assert.equal(await ttlOf(60_000, 30_000), 90_000)
  assert.equal(await ttlOf(60_000.5, 30_000), 90_001)
  assert.equal(await ttlOf(60_000), 660_000)
  assert.equal(await ttlOf(2 * day, 300), day)
  await assert.rejects(ttlOf(60_000, day + 1), InvalidArgumentError)
  await assert.rejects(ttlOf(60_000, '300' as never), InvalidArgumentError)
  const defaultJobOptions = { delay: 50_000 }
  const slow = new Queue<Locked<Order>>(line.queue.name, {
    connection: connection(),
    defaultJobOptions,
  })
  t.after(() => slow.close())
  assert.equal(await ttlOf(undefined, 300, slow), 50_300)
})

/** Deletes the lock of a ticket from `singleNode`, as if its TTL had expired. */
async function expire(ticket: string): Promise<void> {
  const redis = new Redis(broker.url)
  await redis.del(Ticket.decode(ticket).resource).finally(() => redis.quit())
}

test('work that fails for good gives its lock back at once', async (t) => {
  const line = new Line(t)
  line.work(() => Promise.reject(new UnrecoverableError('never')))
  const job = await line.publish({ attempts: 5 })
  const failed = await line.until(job?.id, 'failed')
  assert.equal(failed.attemptsMade, 1)
  assert.ok(await line.publish())
})

test('a lost lock aborts the work, is in the log of the job, and fails it', async (t) => {
  const line = new Line(t)
  const job = await line.publish()
  assert.ok(job)
  let reason: unknown
  line.work(async (_, guard, signal) => {
    await client.simulateLoss(guard.resource)
    reason = signal.reason
    return 'too late'
  })
  const failed = await line.until(job.id, 'failed')
  assert.ok(reason instanceof LeaseLostError)
  assert.equal(failed.failedReason, reason.message)
  const { logs } = await line.queue.getJobLogs(job.id ?? '')
  assert.deepEqual(logs, ['quorlock: the lock was lost: majority'])
})

test('a job without renewal fails when its lock expires', long('1 s TTL'), async (t) => {
  const line = new Line(t)
  const job = await line.publish()
  assert.ok(job)
  line.work(
    async (_job, _guard, signal) => {
      await waitUntil('the signal is aborted', () => signal.aborted)
      return 'too late'
    },
    { acquire: { ttlMs: 1_000, renew: false } },
  )
  const failed = await line.until(job.id, 'failed')
  assert.match(failed.failedReason, /the lease expired\. Either renewal is off/)
  const { logs } = await line.queue.getJobLogs(job.id ?? '')
  assert.deepEqual(logs, ['quorlock: the lock was lost: expired'])
})

test('work that lost its lock is done again, and does not look done', async (t) => {
  const line = new Line(t)
  let works = 0
  line.work(async (_, guard) => {
    if (++works === 1) await client.simulateLoss(guard.resource)
    guard.check()
    return works
  })
  const job = await line.publish({ attempts: 2, backoff: 20 })
  const done = await line.until(job?.id, 'completed', 'failed')
  assert.equal(done.returnvalue, 2)
})

test('work that failed for the last time can be tried again by hand', async (t) => {
  const line = new Line(t)
  let works = 0
  line.work(() => (++works === 1 ? Promise.reject(new Error('mine')) : Promise.resolve(works)))
  const job = await line.until((await line.publish())?.id, 'failed')
  await job.retry()
  const done = await line.until(job.id, 'completed')
  assert.equal(done.returnvalue, 2)
})

test('a job that was not published with a lock is refused, a changed ticket too', async (t) => {
  const line = new Line(t)
  line.work(() => Promise.resolve())
  const bare = await line.queue.add('charge', { amount: 1 } as Locked<Order>)
  assert.match((await line.until(bare.id, 'failed')).failedReason, /job\.data\.quorlock/)
  const lock = { resource: 'r', ticket: 'qlt1:changed' }
  const changed = await line.queue.add('charge', { amount: 1, quorlock: lock })
  assert.match((await line.until(changed.id, 'failed')).failedReason, /^ticket: /)
})

test('a job that BullMQ knows already is not added, and its lock is given back', async (t) => {
  const options: JobsOptions[] = [{ jobId: 'payment-42' }]
  if (hasBullmq('5.40.0')) options.push({ deduplication: { id: '42', ttl: 60_000 } })
  for (const known of options) {
    const line = new Line(t)
    let works = 0
    line.work(() => Promise.resolve(++works))
    await line.until((await line.publish(known))?.id, 'completed')
    assert.equal(await line.publish(known), null)
    const free = await client.mutex(`payment:${line.queue.name}`).tryAcquire()
    assert.ok(free)
    await free.release()
    assert.equal(works, 1)
  }
})

test('a job that is done before its publisher looks is published all the same', async (t) => {
  const line = new Line(t)
  line.work(() => Promise.reject(new Error('no money')))
  const late = {
    add: async (...job: Parameters<LockedQueue<Order>['add']>) => {
      const added = await line.queue.add(...job)
      await waitUntil(
        'the queue is empty',
        async () => (await line.queue.getJobCountByTypes('waiting', 'active')) === 0,
      )
      return added
    },
    getJob: (id: string) => line.queue.getJob(id),
  }
  const mutex = client.mutex(`payment:${line.queue.name}`)
  for (const removeOnFail of [false, true]) {
    const options = { job: { removeOnFail } }
    assert.ok(await addLocked(late, mutex, 'charge', { amount: 5 }, options))
  }
})

/** Of a queue that has no jobs. */
const getJob = (): Promise<undefined> => Promise.resolve(undefined)

test('the error for a mock queue names the method that it lacks', async () => {
  const queue = { add: () => Promise.reject(new Error('must not be called')) }
  await assert.rejects(addLocked(queue as never, client.mutex('mock'), 'charge', {}), {
    name: 'InvalidArgumentError',
    message: /must be a BullMQ Queue, but has no method getJob\(\)/,
  })
  const empty = { add: getJob, getJob }
  await assert.rejects(
    addLocked(empty as never, client.mutex('mock'), 'charge', {}),
    /add\(\) must resolve to the job/,
  )
})

test('where the hand-over fails nothing is published and the lock is given back', async () => {
  const queue = { add: () => Promise.reject(new Error('must not be called')), getJob }
  const mutex = client.mutex('not-handed-over')
  // Out of bounds, which shows only once the lock is held.
  const options = { ttlMs: 1 }
  await assert.rejects(
    addLocked(queue, mutex, 'charge', { amount: 1 }, options),
    InvalidArgumentError,
  )
  const free = await mutex.tryAcquire()
  assert.ok(free)
  await free.release()
})

test('a worker that dies leaves its job to the next, which locks afresh', async (t) => {
  const line = new Line(t, singleNode)
  const job = await line.publish()
  assert.ok(job)
  await using dead = new Client(broker.url)
  const ticket = job.data.quorlock.ticket ?? ''
  await using _ = await dead.adopt(ticket, { ttlMs: 60_000, renew: false })
  let works = 0
  line.work(() => Promise.resolve(++works))
  await line.until(job.id, 'delayed')
  assert.equal(works, 0, 'the first worker may still be running')
  await expire(ticket)
  await line.until(job.id, 'completed')
  assert.equal(works, 1)
})

test('a job that is locked afresh is done once, wherever its first worker dies', async (t) => {
  const line = new Line(t, singleNode)
  let works = 0
  const acquire = { renew: false }
  const process = lockedProcessor<Order, unknown>(singleNode, () => Promise.resolve(++works), {
    acquire,
  })
  const deaths = new EventEmitter()
  const die = (): Promise<never> => new Promise(() => deaths.emit('death'))
  for (const dies of ['before 1', 'after 1', 'before 2', 'after 2', 'before its ack']) {
    works = 0
    const id = (await line.publishLate())?.id
    const first = await line.until(id, 'waiting')
    const update = first.updateData.bind(first)
    let updates = 0
    first.updateData = async (data) => {
      const step = ++updates
      if (dies === `before ${step}`) await die()
      await update(data)
      if (dies === `after ${step}`) await die()
    }
    const ticket = first.data.quorlock.ticket ?? ''
    await Promise.race([process(first), once(deaths, 'death')])
    await expire(ticket)
    await waitUntil(`the job is done (the worker died ${dies})`, async () =>
      process(await line.until(id, 'waiting')).then(
        () => true,
        () => false,
      ),
    )
    assert.deepEqual({ dies, works }, { dies, works: 1 })
  }
})

test('a delivery that wakes up after another one did its job does nothing', async (t) => {
  const line = new Line(t)
  let works = 0
  const work = (): Promise<unknown> => Promise.resolve(++works)
  const id = (await line.publishLate())?.id
  const asleep = await line.until(id, 'waiting')
  line.work(work)
  await line.until(id, 'completed')
  const process = lockedProcessor<Order, unknown>(client, work)
  assert.equal(await process(asleep), undefined)
  assert.equal(works, 1)
  assert.ok(await line.publish(), 'given back')
})

test('a ticket tells why it is refused', async () => {
  const mutex = client.mutex('told')
  const ticket = await (await mutex.acquire()).detach()
  const state = async (): Promise<unknown> =>
    client.adopt(ticket).then(
      () => 'taken',
      (error: unknown) => (error instanceof NotHeldError ? error.ticketState : error),
    )
  const guard = await client.adopt(ticket)
  assert.equal(await state(), 'adopted')
  await guard.complete()
  assert.equal(await state(), 'spent')
  const other = await (await singleNode.mutex('told').acquire()).detach()
  await expire(other.encode())
  const refused = singleNode.adopt(other)
  await assert.rejects(refused, (error) => {
    return error instanceof NotHeldError && error.ticketState === 'expired'
  })
})

test('a NestJS processor gets the lock of its job, and is waited for', async () => {
  const name = `nest-${++last}`
  const seen: unknown[] = []

  @Processor(name)
  class Orders extends LockedWorkerHost<Order, string> {
    constructor(client: Client) {
      super(client, { busyMs: 50 })
    }

    protected override async work(job: Job<Locked<Order>>, guard: Guard): Promise<string> {
      seen.push(currentGuard() === guard, guard.isAdopted)
      await later(100)
      seen.push(guard.isHeld)
      return `charged ${job.data.amount}`
    }
  }

  const module = await Test.createTestingModule({
    imports: [
      BullModule.forRoot({ connection: connection() }),
      BullModule.registerQueue({ name }),
      QuorlockModule.forRoot({ nodes: urls() }),
    ],
    providers: [Orders],
  }).compile()
  const app = await module.init()
  const queue = new Queue<Locked<Order>>(name, { connection: connection() })
  const job = await addLocked(queue, app.get(Client).mutex(name), 'charge', { amount: 7 })
  assert.ok(job)
  await waitUntil('the job starts', () => seen.length > 0)
  await app.close()
  assert.deepEqual(seen, [true, true, true])
  const done = await queue.getJob(job.id ?? '')
  assert.equal(done?.returnvalue, 'charged 7')
  await queue.close()
})

test('a job that was stored though publishing failed is not taken for done', async (t) => {
  const line = new Line(t)
  const add = async (...job: Parameters<LockedQueue<Order>['add']>): Promise<never> => {
    await line.queue.add(...job)
    throw new Error('the connection is gone')
  }
  const mutex = client.mutex(`payment:${line.queue.name}`)
  const options = { job: { jobId: 'payment-42' } }
  await assert.rejects(
    addLocked({ add, getJob }, mutex, 'charge', { amount: 5 }, options),
    /is gone/,
  )
  line.work(() => Promise.resolve('charged'))
  const done = await line.until('payment-42', 'completed', 'failed')
  assert.equal(done.returnvalue, 'charged')
})

test('between two tries the lock stays with the job, however long it rests', async (t) => {
  const line = new Line(t)
  const hour = 3_600_000
  let tries = 0
  const work: LockedWork<Order, string> = async (job, guard) => {
    assert.equal(guard.isAdopted, true)
    tries++
    if (tries === 1) throw new RangeError('no money')
    if (tries === 2) {
      await job.moveToDelayed(Date.now() + 2 * hour, job.token)
      throw new DelayedError()
    }
    return 'charged'
  }
  line.work(work)
  const job = await line.publish({ attempts: 3, backoff: { type: 'exponential', delay: hour } })
  for (const delayMs of [hour, 2 * hour]) {
    const delayed = await line.until(job?.id, 'delayed')
    await waitUntil('the lock outlasts the delay', async () => {
      assert.equal(await line.publish(), null, `published twice after try ${tries}`)
      const { locks } = await client.locks(delayed.data.quorlock.resource)
      return (locks[0]?.holders[0]?.remainingMs ?? 0) > delayMs
    })
    await delayed.promote()
  }
  const done = await line.until(job?.id, 'completed', 'failed')
  assert.equal(done.returnvalue, 'charged')
})

test('a job that BullMQ says is moved keeps its lock, whatever the class of the error', async (t) => {
  const line = new Line(t)
  const moved = Object.assign(new Error('later'), { name: 'WaitingError' })
  const process = lockedProcessor<Order, unknown>(client, () => Promise.reject(moved))
  const job = await line.publish()
  assert.ok(job)
  await assert.rejects(process(job), moved)
  assert.notEqual(job.data.quorlock.ticket, null)
  assert.equal(await line.publish(), null)
})

test('a job in a process of its own cannot ask whether it is completed, and is done', async (t) => {
  const line = new Line(t)
  const job = await line.publishLate()
  assert.ok(job)
  // As a last try that failed leaves it.
  await job.updateData({ ...job.data, quorlock: { ...job.data.quorlock, ticket: null } })
  Object.defineProperty(job, 'isCompleted', { value: undefined })
  const work = (): Promise<string> => Promise.resolve('charged')
  const process = lockedProcessor<Order, unknown>(client, work)
  assert.equal(await process(job), 'charged')
})

test('wrong options are refused before anything is locked', async (t) => {
  const line = new Line(t)
  const refused = (field: string): object => ({ code: 'QUORLOCK_INVALID_ARGUMENT', field })
  // Of BullMQ 5.
  const repeated = { repeat: { every: 1_000 } } as JobsOptions
  await assert.rejects(line.publish(repeated), refused('publish.job.repeat'))
  const mutex = client.mutex(`payment:${line.queue.name}`)
  const misspelt = { ttl: 60_000 } as object
  const data = { amount: 5 }
  await assert.rejects(
    addLocked(line.queue, mutex, 'charge', data, misspelt),
    refused('publish.ttl'),
  )
  const guard = await mutex.tryAcquire()
  assert.ok(guard, 'nothing was locked')
  await assert.rejects(
    addWithGuard(line.queue, guard, 'charge', data, misspelt),
    refused('publish.ttl'),
  )
  assert.equal(guard.isHeld, false)
  for (const [field, options] of Object.entries({
    'processor.whenExpire': { whenExpire: 'acquire' },
    'processor.when_expired': { whenExpired: 'relock' },
    'processor.busy_ms': { busyMs: '50' },
  })) {
    const make = (): unknown => lockedProcessor(client, () => Promise.resolve(), options as object)
    assert.throws(make, refused(field))
  }
})

test('a job locks afresh what it was published with', async (t) => {
  const line = new Line(t)
  const [one, two] = [`one-${last}`, `two-${last}`]
  const guards = [
    await client.multi([one, two]).acquire(),
    await client.rwlock(one).write().acquire(),
    await client.semaphore(one, 2).acquire(),
  ]
  const publish = async (guard: Guard): Promise<Job<Locked<Order>>> => {
    const job = await addWithGuard(line.queue, guard, 'charge', { amount: 5 })
    assert.ok(job)
    return job
  }
  const jobs = await Promise.all(guards.map(publish))
  // As after a lease that ran out.
  for (const job of jobs) {
    const taken = await client.adopt(job.data.quorlock.ticket ?? '')
    taken.abandon()
  }
  const work: LockedWork<Order, unknown> = (_, { resources, mode }) =>
    Promise.resolve([resources, mode])
  line.work(work)
  const ended = await Promise.all(jobs.map((job) => line.until(job.id, 'completed', 'failed')))
  assert.deepEqual(
    ended.map((job) => job.returnvalue as unknown),
    [
      [[one, two], null],
      [[one], 'write'],
      [[one], null],
    ],
  )
})

test('a NestJS processor that was never started is closed like any other', async () => {
  class Orders extends LockedWorkerHost<Order, void> {
    protected override work(): Promise<void> {
      return Promise.resolve()
    }
  }
  const module = await Test.createTestingModule({
    imports: [QuorlockModule.forRoot({ nodes: urls() })],
    providers: [{ provide: Orders, useFactory: (by: Client) => new Orders(by), inject: [Client] }],
  }).compile()
  await module.close()
  await assert.rejects(module.get(Client).mutex('a').acquire(), { code: 'QUORLOCK_CLOSED' })
})
