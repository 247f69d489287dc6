import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'

import { DelayedError, FlowProducer, Queue, Worker, type Job, type WorkerOptions } from 'bullmq'
import { AlreadyDoneError, Client, LockContendedError } from 'quorlock'
import {
  addLocked,
  addWithGuard,
  lockedProcessor,
  type Locked,
  type LockedProcessor,
  type LockedProcessorOptions,
} from 'quorlock/bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { hasBullmq } from './bullmq-version.js'
import { memory, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

interface Transfer {
  readonly account: string
}
type Data = Locked<Transfer>

let broker: Server
let last = 0
const nodes = memory()
const client = new Client(nodes)
const key = (job: Job<Transfer>): string => `account:${job.data.account}`
const lockName = lockedProcessor<Transfer, unknown>(
  client,
  (_, guard) => Promise.resolve(guard.resource),
  { key },
)

before(async () => {
  ;[broker] = await startServers(1)
})

after(async () => {
  await client.close()
  await broker.stop()
})

function connection(): { host: string; port: number } {
  return { host: '127.0.0.1', port: broker.port }
}

/** Creates a queue and its worker. Without a processor, the test fetches jobs manually. */
function open(
  t: TestContext,
  processor?: LockedProcessor<Transfer, unknown> | string,
  options?: Partial<WorkerOptions>,
): [Queue<Data>, Worker<Data, unknown>] {
  const queue = new Queue<Data>(`deliveries-${++last}`, { connection: connection() })
  const worker = new Worker<Data, unknown>(queue.name, processor, {
    connection: connection(),
    ...options,
  })
  t.after(() => Promise.all([worker.close(), queue.close()]))
  return [queue, worker]
}

/** Returns the job's result, or the reason why it failed. */
async function outcome(queue: Queue<Data>, job: { id?: string } | null): Promise<unknown> {
  const id = job?.id ?? ''
  await waitUntil('the job finishes', async () =>
    ['completed', 'failed'].includes(await queue.getJobState(id)),
  )
  const finished = await queue.getJob(id)
  return finished?.returnvalue ?? finished?.failedReason
}

test('AlreadyDoneError fails a job without a run-once lock', async (t) => {
  const work = t.mock.fn(() => Promise.reject(new AlreadyDoneError()))
  const [queue] = open(t, lockedProcessor<Transfer, unknown>(client, work, { key }))
  const data = { account: 'done' }
  const options = { attempts: 2 }
  const published = await addLocked(queue, client.mutex('account:done'), 'pay', data, {
    job: options,
  })
  assert.ok(published)
  const plain = await queue.add('pay', data as Data, options)
  for (const job of [published, plain]) {
    await outcome(queue, job)
    assert.equal(await job.getState(), 'failed')
  }
  assert.equal(work.mock.callCount(), 4)
})

test('a direct call of a processor passes on AlreadyDoneError', async () => {
  const work = (): Promise<never> => Promise.reject(new AlreadyDoneError())
  const job = { data: { account: 'direct' } } as Job<Locked<Transfer>>
  await assert.rejects(
    lockedProcessor<Transfer, unknown>(client, work, { key })(job),
    AlreadyDoneError,
  )
  const unlocked = lockedProcessor<Transfer, unknown>(client, work, { whenUnlocked: 'run' })
  await assert.rejects(unlocked(job), AlreadyDoneError)
})

test('a retry acquires the lock for the updated data', { timeout: 30_000 }, async (t) => {
  const retries: Record<string, (job: Job<Data>) => Promise<never>> = {
    async spread(job) {
      await job.updateData({ ...job.data, account: 'spare' })
      throw new Error('retry')
    },
    async replace(job) {
      await job.updateData({ account: 'spare' } as Data)
      throw new Error('retry')
    },
    async delay(job) {
      await job.updateData({ ...job.data, account: 'spare' })
      await job.moveToDelayed(Date.now(), job.token)
      throw new DelayedError()
    },
  }
  const processor = lockedProcessor<Transfer, unknown>(
    client,
    async (job, guard) => (job.data.account === 'main' ? retries[job.name]?.(job) : guard.resource),
    { key },
  )
  const [queue] = open(t, processor)
  const [main, data, options] = [client.mutex('account:main'), { account: 'main' }, { attempts: 2 }]
  for (const name of Object.keys(retries)) {
    const job = await addLocked(queue, main, name, data, { job: options })
    assert.ok(job, 'the old lock was released')
    assert.equal(await outcome(queue, job), 'account:spare', name)
  }
  const unpublished = await queue.add('spread', data as Data, options)
  assert.equal(await outcome(queue, unpublished), 'account:spare')
})

test('a job whose worker crashed after updating its data acquires the new lock', async (t) => {
  const [queue] = open(t)
  const job = await addLocked(queue, client.mutex('account:old'), 'pay', { account: 'old' })
  assert.ok(job)
  const crashing = lockedProcessor<Transfer, unknown>(
    client,
    async (job, guard) => {
      await job.updateData({ ...job.data, account: 'new' })
      guard.abandon()
    },
    { key },
  )
  await crashing(job)
  await waitUntil(
    'the lock is released',
    async () => (await client.inspect('account:old')).holder === null,
  )
  assert.equal(await lockName(job), 'account:new')
  assert.equal(await lockName(job), undefined, 'a duplicate delivery does nothing')
})

test('a job with a semaphore or a write lock survives its worker', async (t) => {
  const [queue] = open(t)
  const resume = lockedProcessor<Transfer, unknown>(client, () => Promise.resolve('done'))
  for (const lock of [client.semaphore('exports', 2), client.rwlock('page').write()]) {
    for (const isCrash of [false, true]) {
      const added = await addWithGuard(queue, await lock.acquire(), 'export', { account: 'a' })
      assert.ok(added)
      const job: Job<Data> = Object.assign(added, { moveToDelayed: () => Promise.resolve() })
      const other = new Client(nodes)
      if (isCrash) {
        const guard = await other.adopt(job.data.quorlock.ticket ?? '')
        await other.simulateLoss(guard.resource)
      } else {
        const closing = lockedProcessor<Transfer, unknown>(other, async (_, guard) => {
          await other.close()
          guard.check()
        })
        await assert.rejects(closing(job), DelayedError)
      }
      let result: unknown
      await waitUntil('the job is no longer requeued', async () => {
        result = await resume(job).catch((error: unknown) => error)
        return !(result instanceof DelayedError)
      })
      assert.equal(result, 'done')
      await other.close()
    }
  }
})

test('the requeue delay starts short, grows and has jitter, unless busyMs is set', async (t) => {
  const guard = await client.mutex('account:busy').acquire()
  t.after(() => guard.release())
  t.mock.method(Date, 'now', () => 0)
  const delays = async (attemptsStarted: number, options?: LockedProcessorOptions) => {
    const seen: number[] = []
    const moveToDelayed = (at: number): void => void seen.push(at)
    const job = { data: { account: 'busy' }, attemptsStarted, attemptsMade: 0, moveToDelayed }
    const processor = lockedProcessor(client, () => assert.fail(), { key, ...options })
    for (let i = 0; i < 20; i++) await assert.rejects(processor(job as never), DelayedError)
    return [Math.min(...seen), Math.max(...seen)] as const
  }
  for (const [started, mean] of [
    [1, 50],
    [3, 200],
    [5_000, 1_000],
  ] as const) {
    const [min, max] = await delays(started)
    assert.ok(mean / 2 <= min && min < max && max <= mean * 1.5, `${started}: ${min} to ${max}`)
  }
  assert.deepEqual(await delays(3, { busyMs: 700 }), [700, 700])
})

test('jobs of flows and job schedulers acquire their lock', async (t) => {
  const [queue, worker] = open(t, lockName)
  const flows = new FlowProducer({ connection: connection() })
  t.after(() => flows.close())
  const step = (account: string) => ({ name: 'step', queueName: queue.name, data: { account } })
  const { job, children = [] } = await flows.add({ ...step('parent'), children: [step('child')] })
  assert.equal(await outcome(queue, job), 'account:parent')
  assert.equal(await outcome(queue, children[0]?.job ?? null), 'account:child')
  const result = new Promise((resolve) => {
    worker.on('completed', (job, value) => {
      if (job.name === 'tick') resolve(value)
    })
  })
  const data = { account: 'scheduled' } as Data
  if (hasBullmq('5.40.0')) {
    await queue.upsertJobScheduler('tick', { every: 60_000, limit: 1 }, { data })
  } else {
    const options: object = { repeat: { every: 100, limit: 1 } }
    await queue.add('tick', data, options)
  }
  assert.equal(await result, 'account:scheduled')
})

test('a manually fetched job is requeued even if the token is not passed on', async (t) => {
  const [queue, worker] = open(t)
  const guard = await client.mutex('account:manual').acquire()
  await queue.add('pay', { account: 'manual' } as Data)
  const job = await worker.getNextJob('token')
  assert.ok(job)
  await assert.rejects(lockName(job), DelayedError)
  assert.notEqual(await job.getState(), 'active')
  await guard.release()
})

test('a sandboxed processor keeps its lock for a retry, and completes', async (t) => {
  process.env.QUORLOCK_SANDBOX_NODE = broker.url
  const publisher = new Client([broker.url])
  t.after(() => publisher.close())
  // BullMQ passes these flags to its worker thread, which rejects --expose-gc.
  const flags = process.execArgv.splice(0)
  t.after(() => process.execArgv.push(...flags))
  const [queue] = open(t, join(__dirname, 'bullmq-sandboxed.js'), { useWorkerThreads: true })
  const options = { ttlMs: 60_000, job: { attempts: 2 } }
  const guard = await publisher.mutex('sandboxed').acquire()
  const job = await addWithGuard(queue, guard, 'pay', { account: 'a' }, options)
  assert.deepEqual(await outcome(queue, job), { isAdopted: true })
})

test('a result that BullMQ cannot store does not fail the job', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_RESULT_DISCARDED')
  const circular: Record<string, unknown> = {}
  circular.self = circular
  const results: Record<string, unknown> = { circular, bigint: { id: 1n } }
  const work = (job: Job): Promise<unknown> => Promise.resolve(results[job.name])
  const [queue] = open(t, lockedProcessor<Transfer, unknown>(client, work, { key }))
  for (const name of Object.keys(results)) {
    const job = await queue.add(name, { account: name } as Data)
    assert.equal(await outcome(queue, job), undefined)
    assert.match((await queue.getJobLogs(job.id ?? '')).logs.join(), /result was discarded/)
  }
  assert.equal(warnings().length, 1)
})

test('a unit test can call a processor with a plain object', async () => {
  const job = (): never => ({ data: { account: 'unit' }, log: () => undefined }) as never
  const locked = (): never =>
    ({
      data: { account: 'unit', quorlock: { resource: 'account:unit', ticket: null } },
      log: () => undefined,
    }) as never
  const error = new Error('declined')
  const failing = lockedProcessor(client, () => Promise.reject(error), { key })
  for (const make of [job, locked]) {
    await assert.rejects(failing(make()), (thrown) => thrown === error)
    assert.equal(await lockName(make()), 'account:unit')
    const guard = await client.mutex('account:unit').acquire()
    await assert.rejects(lockName(make()), LockContendedError)
    await guard.release()
  }
})
