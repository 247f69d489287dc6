// Tests that the parent of a flow receives the real result of each child, or does not run.
import assert from 'node:assert/strict'
import { after, before, test, type TestContext } from 'node:test'

import { FlowProducer, Queue, Worker, type Job } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, type Mutex, type Once } from 'quorlock'
import { addLocked, giveBack, lockedProcessor, type Locked, type LockedWork } from 'quorlock/bullmq'
import { startServers, type Server } from 'quorlock-test-servers'
import { Subject } from 'rxjs'

import { memory } from './nodes.js'

type Data = Locked<object>
type Work = LockedWork<object, unknown>

const RETENTION_MS = 3_600_000
const NOT_STORED = /skipped, but its parent needs its result, which is not stored/
const never: Work = () => assert.fail('the work must not run')
const returning =
  (result: unknown): Work =>
  () =>
    Promise.resolve(result)

let broker: Server
let redis: Redis
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
  redis = new Redis(broker.port, '127.0.0.1')
})

after(async () => {
  redis.disconnect()
  await broker.stop()
})

/** A queue of children, which the test delivers one by one. Each child has a separate parent. */
class Flows {
  readonly client = new Client(memory())
  readonly once = this.client.once('line', RETENTION_MS)
  readonly #connection = { host: '127.0.0.1', port: broker.port }
  readonly queue = new Queue<Data>(`lines-${++last}`, { connection: this.#connection })
  readonly worker = new Worker<Data>(this.queue.name, undefined, { connection: this.#connection })
  readonly #producer = new FlowProducer({ connection: this.#connection })
  /** The lock that the processor's `key` returns. */
  key: Once | string | null = this.once

  constructor(t: TestContext) {
    const parts = [this.worker, this.queue, this.#producer, this.client]
    t.after(() => Promise.all(parts.map((part) => part.close())))
  }

  /** Adds a parent and one child, which carries `lock` if there is one. Returns the parent. */
  async add(lock?: Mutex | Once): Promise<Job> {
    const child = { name: 'line', queueName: this.queue.name, opts: { attempts: 3 } }
    const flow = await this.#producer.add({ name: 'sum', queueName: 'sums', children: [child] })
    if (lock === undefined) return flow.job
    const parent = { id: flow.job.id ?? '', queue: flow.job.queueQualifiedName }
    assert.ok(await addLocked(this.queue, lock, 'line', {}, { job: { attempts: 3, parent } }))
    await flow.children?.[0]?.job.remove()
    return flow.job
  }

  next(): Promise<Job<Data>> {
    return this.worker.getNextJob('token')
  }

  process(job: Job<Data>, work: Work): Promise<unknown> {
    return lockedProcessor(this.client, work, { key: () => this.key })(job)
  }

  /** Processes `job` as a worker would. */
  async deliver(job: Job<Data>, work: Work): Promise<void> {
    await this.process(job, work).then(
      (result) => job.moveToCompleted(result, 'token', false),
      (error: unknown) => job.moveToFailed(error as Error, 'token', false),
    )
  }

  /** Asserts that `child` has failed without a retry, and that `parent` cannot run. */
  async assertFailed(child: Job, parent: Job, cause: RegExp): Promise<void> {
    assert.deepEqual(
      [await child.getState(), await parent.getState()],
      ['failed', 'waiting-children'],
    )
    assert.match(child.failedReason, cause)
  }
}

async function resultsOf(parent: Job): Promise<unknown[]> {
  assert.equal(await parent.getState(), 'waiting')
  return Object.values(await parent.getChildrenValues())
}

test('a repeated flow receives the result of its skipped run-once child', async (t) => {
  for (const result of [{ cents: 300 }, 0, '', false, null, undefined]) {
    const flows = new Flows(t)
    const [first, second] = [await flows.add(), await flows.add()]
    const child = await flows.next()
    await flows.deliver(child, returning(result))
    const expected = await resultsOf(first)
    await first.remove()
    await flows.deliver(await flows.next(), never)
    assert.deepEqual(await resultsOf(second), expected)
  }
})

test('a child completes if it loses its lock while its result is saved', async (t) => {
  const flows = new Flows(t)
  const parent = await flows.add()
  let loss: Promise<unknown> | undefined
  const toJSON = (): number => {
    loss ??= flows.client.simulateLoss('line')
    return 300
  }
  await flows.deliver(await flows.next(), returning({ toJSON }))
  await loss
  assert.deepEqual(await resultsOf(parent), [300])
  assert.ok(await flows.once.isDone())
})

test('a parent does not receive a Subject, even from a skipped child', async (t) => {
  for (const result of [new Subject(), [1, new Subject()]]) {
    const flows = new Flows(t)
    for (const cause of [/Subject/, NOT_STORED]) {
      const parent = await flows.add()
      const child = await flows.next()
      await flows.deliver(child, returning(result))
      await flows.assertFailed(child, parent, cause)
    }
  }
})

test('a skipped child does not pass on the result of a lock with another key prefix', async (t) => {
  const flows = new Flows(t)
  const tenant = new Client(memory(), { keyPrefix: 'tenant:' })
  t.after(() => tenant.close())
  for (const [once, cents] of [
    [flows.once, 300],
    [tenant.once('line', RETENTION_MS), 500],
  ] as const) {
    flows.key = once
    await flows.add()
    await flows.deliver(await flows.next(), returning(cents))
  }
  flows.key = flows.once
  const parent = await flows.add()
  await flows.deliver(await flows.next(), never)
  assert.deepEqual(await resultsOf(parent), [300])
})

test('a copy of a published run-once child passes on the result, which outlasts the record', async (t) => {
  const flows = new Flows(t)
  flows.key = null
  await flows.add(flows.once)
  const child = await flows.next()
  await giveBack(flows.client, child)
  const parent = await flows.add(flows.once)
  t.mock.method(process, 'emitWarning', () => undefined)
  await flows.deliver(child, returning(300))
  await flows.deliver(await flows.next(), never)
  assert.deepEqual(await resultsOf(parent), [300])
  const leftMs = await redis.pttl(flows.queue.toKey('quorlock_result:{line}'))
  assert.ok(RETENTION_MS < leftMs && leftMs <= RETENTION_MS + 60_000, `${leftMs} ms`)
})

test('a child that is redelivered after its record passes on its result, or fails if that is lost', async (t) => {
  for (const kind of ['key', 'mutex', 'once', 'both'] as const) {
    for (const isLost of [false, true]) {
      const flows = new Flows(t)
      const mutex = flows.client.mutex('account')
      if (kind === 'mutex' || kind === 'once') flows.key = null
      const parent = await flows.add({ key: undefined, mutex, once: flows.once, both: mutex }[kind])
      const child = await flows.next()
      await flows.process(child, returning(300))
      if (isLost) {
        await redis.del(flows.queue.toKey('quorlock_result:{line}'))
        await redis.hdel(flows.queue.toKey(child.id ?? ''), 'quorlock_result')
      }
      await flows.deliver(child, never)
      if (isLost) await flows.assertFailed(child, parent, NOT_STORED)
      else assert.deepEqual(await resultsOf(parent), [300], kind)
    }
  }
})

test('a child fails if its run-once lock was completed outside a flow', async (t) => {
  const flows = new Flows(t)
  await flows.once.run(() => 300)
  const parent = await flows.add()
  const child = await flows.next()
  await flows.deliver(child, never)
  await flows.assertFailed(child, parent, /not stored.*run-once lock "line"/)
})

test('a child does not receive an older result after a job without a parent has run again', async (t) => {
  for (const isPublished of [false, true]) {
    const flows = new Flows(t)
    await flows.add()
    await flows.deliver(await flows.next(), returning('an older result'))
    await flows.once.forget()
    if (isPublished) flows.key = null
    await (isPublished
      ? addLocked(flows.queue, flows.once, 'line', {})
      : flows.queue.add('line', {} as Data))
    await flows.deliver(await flows.next(), returning(300))
    flows.key = flows.once
    const parent = await flows.add()
    const child = await flows.next()
    await flows.deliver(child, never)
    await flows.assertFailed(child, parent, NOT_STORED)
  }
})

test('a child that cannot use its key or limit releases its published lock after the last attempt', async (t) => {
  const flows = new Flows(t)
  const mutex = flows.client.mutex('account')
  for (const options of [
    { key: () => 'customer', limit: () => 0 },
    { key: () => flows.once, limit: 2 },
  ]) {
    await flows.add(mutex)
    for (const state of ['held', 'held', 'free']) {
      const child = await flows.next()
      await assert.rejects(lockedProcessor(flows.client, never, options)(child), {
        name: 'InvalidArgumentError',
      })
      await child.moveToFailed(new Error('invalid'), 'token', false)
      assert.equal((await flows.client.inspect('account')).state, state)
    }
  }
})

test('a child whose fence reports that it is done fails, and is recorded', async (t) => {
  const flows = new Flows(t)
  const parent = await flows.add()
  const child = await flows.next()
  await flows.deliver(child, (_, guard) => {
    const execute = (sql: string): void => {
      if (sql.includes('quorlock_done')) throw new Error('quorlock_done_rejected_line')
    }
    return guard.fence(execute, { dialect: 'sqlite', done: 'line' })
  })
  await flows.assertFailed(child, parent, /not stored.*already done/)
  assert.equal(await flows.once.isDone(), true)
})

test('a child whose result is not serializable fails, and its work is not repeated', async (t) => {
  for (const isOnce of [false, true]) {
    const flows = new Flows(t)
    if (isOnce) {
      await flows.add()
      await flows.deliver(await flows.next(), returning('an older result'))
      await flows.once.forget()
    } else {
      flows.key = 'account'
    }
    const parent = await flows.add()
    const child = await flows.next()
    await flows.deliver(child, returning({ cents: 300n }))
    await flows.assertFailed(child, parent, /not JSON-serializable/)
    if (!isOnce) continue
    await child.retry()
    const retry = await flows.next()
    await flows.deliver(retry, never)
    await flows.assertFailed(retry, parent, NOT_STORED)
  }
})

test("a child is recorded even if the queue's Redis is full, blocked or rejects its result", async (t) => {
  for (const [fault, repair, isSaved] of [
    ['CONFIG SET maxmemory 1', 'CONFIG SET maxmemory 0', true],
    ['CLIENT PAUSE 60000 WRITE', 'CLIENT UNPAUSE', true],
    ['ACL SETUSER default -hdel', 'ACL SETUSER default +@all', false],
  ] as const) {
    const send = (line: string): Promise<unknown> => redis.call(...(line.split(' ') as [string]))
    const flows = new Flows(t)
    const parent = await flows.add()
    const child = await flows.next()
    try {
      assert.equal(await flows.process(child, () => send(fault).then(() => 300)), 300)
    } finally {
      await send(repair)
    }
    assert.equal(await flows.once.isDone(), true)
    await flows.deliver(child, never)
    if (isSaved) assert.deepEqual(await resultsOf(parent), [300], fault)
    else await flows.assertFailed(child, parent, NOT_STORED)
  }
})
