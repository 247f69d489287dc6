// Tests `quorlock/testing` and `simulateLoss`.
import 'reflect-metadata'

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { EventEmitter, once } from 'node:events'
import { test } from 'node:test'

import { Injectable } from '@nestjs/common'
import { Test } from '@nestjs/testing'
import { Client, ClientClosedError, LeaseLostError, NotHeldError } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'
import { currentGuard, Locked, QuorlockTestingModule } from 'quorlock/nestjs'
import { testClient } from 'quorlock/testing'

const LOST = { name: LeaseLostError.name, loss: 'majority' }

test('test clients do not share locks, and use their options', async (t) => {
  await using other = testClient({ ttlMs: 600_000 })
  await using first = await other.mutex('a').acquire()
  await using second = await testClient(t, { ttlMs: 300_000 }).mutex('a').acquire({ waitMs: 0 })
  assert.ok(first.remainingMs > 300_000 && second.remainingMs > 100_000)
})

test('a test client is closed when its test finishes', async (t) => {
  const clients: Client[] = []
  await t.test('node:test', (inner) => {
    clients.push(testClient(inner))
  })
  const cleanups: (() => Promise<void>)[] = []
  // Vitest's context is a function.
  const onTestFinished = (cleanup: () => Promise<void>): number => cleanups.push(cleanup)
  clients.push(testClient(Object.assign(() => undefined, { onTestFinished })))
  await Promise.all(cleanups.map((cleanup) => cleanup()))
  assert.equal(clients.length, 2)
  for (const client of clients) await assert.rejects(client.mutex('a').acquire(), ClientClosedError)
})

test('testClient rejects an argument that it would ignore', () => {
  assert.throws(() => testClient((() => undefined) as never), { argument: 'context' })
  assert.throws(() => testClient(undefined as never, {}), { argument: 'context' })
  assert.throws(() => testClient({ ttl: 1 } as never), { argument: 'ttl' })
})

test('the listeners have run when simulateLoss resolves, even with fake timers', async (t) => {
  const client = testClient(t)
  t.mock.timers.enable()
  const requests = new AsyncLocalStorage<string>()
  const guard = await client.mutex('a').acquire()
  const inner = guard.reenter()
  await using unrelated = await client.mutex('b').acquire()
  const calls: unknown[] = []
  for (const [name, each] of Object.entries({ guard, inner, unrelated })) {
    requests.run(name, () => {
      each.signal.addEventListener('abort', () => calls.push(requests.getStore()))
    })
  }

  assert.equal(await client.simulateLoss('a'), 1)
  assert.deepEqual(calls, ['guard', 'inner'])
  assert.throws(() => {
    guard.signal.throwIfAborted()
  }, LOST)
  await using next = await client.mutex('a').acquire({ waitMs: 0 })
  await guard.release()
  await inner.release()
  assert.equal((await client.inspect('a')).state, 'held')
  assert.deepEqual([next.isHeld, unrelated.isHeld, calls.length], [true, true, 2])
})

test('simulateLoss resolves before using rejects, so the rejection is not unhandled', async (t) => {
  const client = testClient(t)
  const steps = new EventEmitter()
  const work = client.mutex('a').using((_, signal) => {
    steps.emit('started')
    return once(signal, 'abort')
  })
  await once(steps, 'started')
  const first = await Promise.race([client.simulateLoss('a'), work.catch(() => 'rejected')])
  assert.equal(first, 1)
  await assert.rejects(work, LOST)
})

test('simulateLoss rejects if the client does not hold the lock', async (t) => {
  await using guard = await testClient(t).mutex('a').acquire()
  await assert.rejects(testClient(t).simulateLoss('a'), NotHeldError)
  assert.equal(guard.isHeld, true)
})

test('using rejects after a simulated loss, for every lock type', async (t) => {
  const client = testClient(t)
  const locks = {
    mutex: client.mutex('mutex'),
    multi: client.multi(['first', 'multi']),
    semaphore: client.semaphore('semaphore', 2),
    rwlock: client.rwlock('rwlock').write(),
  }
  for (const [name, lock] of Object.entries(locks)) {
    const work = lock.using(async (_, signal) => {
      await client.simulateLoss(name)
      assert.equal(signal.aborted, true)
    })
    await assert.rejects(work, LOST)
  }
})

test('a simulated loss reaches work that keeps the lock after using has returned', async (t) => {
  const client = testClient(t)
  const signal = await client.mutex('a').using((guard, lost) => {
    guard.keepUntil(new Promise((resolve) => (lost.onabort = resolve)))
    return lost
  })
  assert.equal(signal.aborted, false)
  await client.simulateLoss('a')
  assert.equal(signal.aborted, true)
})

test('a simulated loss ends the term of a leader', async (t) => {
  const client = testClient(t)
  await using election = client.elect('leader')
  const { signal } = await election.waitUntilLeader()
  await client.simulateLoss('leader')
  assert.equal(signal.aborted, true)
})

test('a BullMQ processor fails after a simulated loss', async (t) => {
  const client = testClient(t)
  const processor = lockedProcessor(
    client,
    async (_job, _guard, signal) => {
      await client.simulateLoss('payment')
      assert.equal(signal.aborted, true)
    },
    { key: () => 'payment' },
  )
  await assert.rejects(processor({ data: {} } as never), LOST)
})

test('a @Locked method fails after a simulated loss', async (t) => {
  @Injectable()
  class Payments {
    constructor(readonly client: Client) {}

    @Locked('payment')
    async charge(): Promise<void> {
      const { signal } = currentGuard()
      await this.client.simulateLoss('payment')
      assert.equal(signal.aborted, true)
    }
  }
  const app = await Test.createTestingModule({
    imports: [QuorlockTestingModule.forRoot()],
    providers: [Payments],
  }).compile()
  t.after(() => app.close())
  await app.init()
  await assert.rejects(app.get(Payments).charge(), LOST)
})
