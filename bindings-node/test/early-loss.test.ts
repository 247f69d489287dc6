/** A lock that is lost before its deadline is not freed under running work. */
import assert from 'node:assert/strict'
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { test, type TestContext } from 'node:test'

import {
  Client,
  LeaseLostError,
  LockTimeoutError,
  QuorumUnavailableError,
  type Guard,
} from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'
import { ExecutionError, Redlock, ResourceLockedError } from 'quorlock/redlock'

import { gc, later, memory, waitUntil } from './nodes.js'

/** No lock with this TTL expires during a test. */
const ttlMs = 120_000

function clientOf(t: TestContext, nodes = memory()): Client {
  const client = new Client(nodes, { ttlMs })
  t.after(() => client.close())
  return client
}

/** Starts to break the lock `a`, and waits until `signal` reports that. */
async function breakLock({ client, signal }: Pick<Guard, 'client' | 'signal'>): Promise<void> {
  client.breakLock('a', { reason: 'test', waitMs: ttlMs * 2 }).catch(() => undefined)
  await waitUntil('the lock is lost', () => signal.aborted)
}

function assertOccupied(client: Client): Promise<void> {
  return assert.rejects(client.mutex('a').acquire({ waitMs: 200 }), LockTimeoutError)
}

for (const when of ['before', 'after']) {
  test(`a process keeps a lock that is broken ${when} the return, until it exits`, async (t) => {
    const client = clientOf(t)
    let child!: ChildProcessWithoutNullStreams
    const using = client.mutex('a').using(async (guard) => {
      child = spawn('sh', ['-c', 'trap "" TERM; echo; read line'])
      t.after(() => child.kill('SIGKILL'))
      await once(child.stdout, 'data')
      if (when === 'before') await breakLock(guard)
      return [guard, child] as const
    })
    if (when === 'before') await assert.rejects(using, LeaseLostError)
    else await breakLock((await using)[0])
    await assertOccupied(client)
    assert.ok(child.killed)
    child.stdin.end()
    await client.mutex('a').acquire()
  })
}

test('a stream that is being read keeps a broken lock', async (t) => {
  const client = clientOf(t)
  const [guard, stream] = await client
    .mutex('a')
    .using((held) => [held, new PassThrough()] as const)
  stream.resume()
  await breakLock(guard)
  await assertOccupied(client)
})

test('keepUntil reports a loss, and still keeps the lock', async (t) => {
  const client = clientOf(t)
  const upload = new PassThrough()
  const using = client.mutex('a').using(async (guard) => {
    await breakLock(guard)
    guard.keepUntil(once(upload, 'finish'))
    assert.fail('keepUntil must report the loss')
  })
  await assert.rejects(using, LeaseLostError)
  await assertOccupied(client)
  upload.end()
  await client.mutex('a').acquire()
})

test('garbage collection does not free a broken lock', async (t) => {
  const client = clientOf(t)
  const signal = await client
    .mutex('a')
    .acquire()
    .then((guard) => guard.signal)
  // The stack trace of the signal's reason refers to the guard until it is read.
  await breakLock({ client, signal })
  assert.ok((signal.reason as Error).stack)
  await later(0)
  gc()
  await assertOccupied(client)
})

test('the work of a job keeps its permit after its published lock is broken', async (t) => {
  const client = clientOf(t)
  const ticket = (await (await client.mutex('a').acquire()).detach()).encode()
  const work = async (_: unknown, guard: Guard): Promise<PassThrough> => {
    await breakLock(guard)
    return new PassThrough().resume()
  }
  const done = (): Promise<void> => Promise.resolve()
  const job = {
    data: { quorlock: { resource: 'a', ticket } },
    opts: {},
    log: done,
    updateData: done,
  }
  const processor = lockedProcessor(client, work, { key: () => 'tenant', limit: 1 })
  await assert.rejects(processor(job as never), LeaseLostError)
  assert.equal(await client.semaphore('tenant', 1).tryAcquire(), null)
})

test("a broken redlock outlasts a failed extension and another instance's quit", async (t) => {
  const nodes = memory()
  const [redlock, other] = [new Redlock(nodes), new Redlock(nodes)]
  t.after(() => redlock.quit())
  const lock = await redlock.lock('a', ttlMs)
  await breakLock(lock.guard)
  await assert.rejects(lock.extend(ttlMs), ExecutionError)
  await other.quit()
  await assertOccupied(clientOf(t, nodes))
})

test('redlock does not report a missing quorum as a locked resource', async (t) => {
  const redlock = new Redlock(memory())
  t.after(() => redlock.quit())
  const { client } = (await redlock.acquire(['a'], ttlMs)).guard
  t.mock.method(client, 'mutex', () => {
    throw new QuorumUnavailableError('too many calls are waiting')
  })
  const votes: unknown[] = []
  redlock.on('error', (vote) => votes.push(vote))
  await assert.rejects(redlock.acquire(['b'], ttlMs), ExecutionError)
  assert.deepEqual(
    votes.map((vote) => vote instanceof ResourceLockedError),
    [false],
  )
})

test('a release after a loss keeps a once job until the kept work ends, and records nothing', async (t) => {
  const job = clientOf(t).once('a', ttlMs)
  const guard = await job.begin()
  assert.ok(guard)
  await breakLock(guard)
  const upload = new PassThrough()
  assert.throws(() => {
    guard.keepUntil(once(upload, 'finish'))
  }, LeaseLostError)
  await guard.release()
  await assertOccupied(guard.client)
  upload.end()
  assert.ok(await job.run(() => undefined))
})
