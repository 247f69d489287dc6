/** A lock whose key is deleted before its first renewal is reported as lost by its release. */
import 'reflect-metadata'

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import { Test } from '@nestjs/testing'
import { Queue, Worker, type Job } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, LeaseLostError, type Guard } from 'quorlock'
import { addLocked, lockedProcessor, type Locked as LockedData } from 'quorlock/bullmq'
import { Locked, QuorlockModule } from 'quorlock/nestjs'
import { ExecutionError, Redlock } from 'quorlock/redlock'
import { startServers } from 'quorlock-test-servers'

import { waitUntil } from './nodes.js'

/** No lock with this TTL is renewed during a test. */
const options = { ttlMs: 120_000, connectTimeoutMs: 5_000 }

type Data = LockedData<object>

/** Starts a server with locks in database 0, and a queue in database 1. */
async function setUp(t: TestContext): Promise<{
  client: Client
  redis: Redis
  url: string
  queue: Queue<Data>
  nextJob: () => Promise<Job<Data>>
}> {
  const [server] = await startServers(1)
  const [client, redis] = [new Client([server.url], options), new Redis(server.url)]
  const connection = { host: '127.0.0.1', port: server.port, db: 1 }
  const queue = new Queue<Data>('jobs', { connection })
  const worker = new Worker<Data>('jobs', undefined, { connection })
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])
  t.after(async () => {
    await Promise.all([client.close(), queue.close(), worker.close()])
    redis.disconnect()
    await server.stop()
  })
  return { client, redis, url: server.url, queue, nextJob: () => worker.getNextJob('token') }
}

function waitForLog(queue: Queue<Data>, job: Job): Promise<unknown> {
  return waitUntil('the loss is in the log', async () => {
    const { logs } = await queue.getJobLogs(job.id ?? '')
    return logs.some((line) => line.includes('the lock was lost'))
  })
}

test('using() rejects after a flush, and release() returns its result', async (t) => {
  const { client, redis } = await setUp(t)
  const using = client.mutex('a').using(() => redis.flushdb())
  await assert.rejects(using, { name: 'LeaseLostError', loss: 'majority' })
  const guard = await client.mutex('a').acquire()
  await redis.flushdb()
  assert.equal((await guard.release()).result, 'already_expired')
  assert.deepEqual([guard.loss, client.stats().lost], ['majority', 2])
})

test('the last holder after local handovers reports the loss', async (t) => {
  const { client, redis } = await setUp(t)
  let entered = 0
  const work = async (): Promise<void> => {
    if (++entered === 3) await redis.flushdb()
  }
  const calls = await Promise.allSettled([1, 2, 3].map(() => client.mutex('a').using(work)))
  const errors = calls.flatMap((call) => (call.status === 'rejected' ? [call.reason as Error] : []))
  assert.deepEqual(
    errors.map(({ name }) => name),
    ['LeaseLostError'],
  )
})

test("the drop-in's using() rejects like redlock's", async (t) => {
  const { redis, url } = await setUp(t)
  const redlock = new Redlock([new Redis(url)])
  await assert.rejects(
    redlock.using(['a'], options.ttlMs, () => redis.flushdb()),
    ExecutionError,
  )
  await redlock.quit()
})

test('a finished firing is recorded', async (t) => {
  const { client, redis } = await setUp(t)
  const [schedule, due] = [client.schedule('report'), new Date()]
  const runs: Guard[] = []
  const work = async (guard: Guard): Promise<void> => {
    runs.push(guard)
    await redis.flushdb()
  }
  await schedule.run({ due }, work)
  await schedule.run({ due }, work)
  assert.deepEqual(
    runs.map(({ loss }) => loss),
    ['majority'],
  )
})

test('a finished job logs the loss and completes', async (t) => {
  const { client, redis, queue, nextJob } = await setUp(t)
  const once = client.once('a', 60_000)
  await addLocked(queue, once, 'pay', {})
  const job = await nextJob()
  const processor = lockedProcessor(client, async (_: Job<Data>) => {
    await redis.flushdb()
    return 'paid'
  })
  assert.equal(await processor(job), 'paid')
  assert.ok(await once.isDone())
  await waitForLog(queue, job)
})

test('a @Locked method rejects, unless it processes a queued job', async (t) => {
  const { redis, url, queue, nextJob } = await setUp(t)
  class Payments {
    @Locked('a')
    process(..._: [Job?, string?]): Promise<string> {
      return redis.flushdb()
    }
  }
  const module = await Test.createTestingModule({
    imports: [QuorlockModule.forRoot({ nodes: [url], ...options })],
    providers: [Payments],
  }).compile()
  await module.init()
  try {
    await assert.rejects(module.get(Payments).process(), LeaseLostError)
    await queue.add('pay', {} as Data)
    const job = await nextJob()
    assert.equal(await module.get(Payments).process(job, 'token'), 'OK')
    await waitForLog(queue, job)
  } finally {
    await module.close()
  }
})

test('once.run records a finished job', async (t) => {
  const { client, redis } = await setUp(t)
  const once = client.once('a', 60_000)
  assert.equal(await once.run(() => redis.flushdb()), true)
  assert.ok(await once.isDone())
})

test('a job completes if the ACL denies the record of its run-once key', async (t) => {
  const { client, redis, queue, nextJob } = await setUp(t)
  t.mock.method(process, 'emitWarning', () => undefined)
  await addLocked(queue, client.mutex('a'), 'pay', {})
  const deny = (): Promise<unknown> =>
    redis.call('ACL', 'SETUSER', 'default', '-set', '-psetex', '-setex')
  const options = { key: () => client.once('b', 60_000), acquire: { ttlMs: 2_000 } }
  assert.equal(await lockedProcessor(client, deny, options)(await nextJob()), 'OK')
})
