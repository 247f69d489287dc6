import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { Redis } from 'ioredis'
import { Client, LockTimeoutError } from 'quorlock'
import { long, startServers, type Server } from 'quorlock-test-servers'
import { RedlockMutex } from 'redis-semaphore'
import Redlock from 'redlock'

import { EVERY_NODE, later } from './nodes.js'

let servers: Server[]
let redis: Redis[]
let client: Client

before(async () => {
  servers = await startServers(3)
  redis = servers.map((server) => new Redis(server.port))
  client = new Client(
    servers.map((server) => server.url),
    EVERY_NODE,
  )
})

after(async () => {
  await client.close()
  await Promise.all(redis.map((one) => one.quit()))
  await Promise.all(servers.map((server) => server.stop()))
})

/** Another library's way to take the lock that Quorlock calls `resource`. */
interface Peer {
  /** What stands before the resource's name in the library's keys. */
  readonly prefix: string
  /** Returns a function that releases the lock, or `null` after four failed attempts. */
  tryLock(key: string): Promise<(() => PromiseLike<unknown>) | null>
}

const peers: Record<string, () => Peer> = {
  redlock: () => {
    const redlock = new Redlock(redis, { retryCount: 3, retryDelay: 20 })
    redlock.on('clientError', () => undefined)
    return {
      prefix: '',
      tryLock: async (key) => {
        const lock = await redlock.lock(key, 30_000).then(
          (lock) => lock,
          () => null,
        )
        return lock === null ? null : () => lock.unlock()
      },
    }
  },
  'redlock-universal': () => ({
    prefix: 'shop:',
    tryLock: async (key) => {
      const { createRedlock, IoredisAdapter, LockAcquisitionError } =
        await import('redlock-universal')
      const adapters = redis.map((one) => new IoredisAdapter(one, { keyPrefix: 'shop:' }))
      const lock = createRedlock({ adapters, key, retryDelay: 20 })
      try {
        const handle = await lock.acquire()
        return () => lock.release(handle)
      } catch (error) {
        assert.ok(error instanceof LockAcquisitionError)
        return null
      }
    },
  }),
  'redis-semaphore': () => ({
    prefix: 'mutex:',
    tryLock: async (key) => {
      const options = { lockTimeout: 30_000, acquireAttemptsLimit: 4, retryInterval: 20 }
      const mutex = new RedlockMutex(redis, key, options)
      return (await mutex.tryAcquire()) ? () => mutex.release() : null
    },
  }),
}

for (const [name, make] of Object.entries(peers)) {
  test(`${name} and Quorlock exclude each other, whoever is first`, async () => {
    const { prefix, tryLock } = make()
    const key = `both:${name}`
    const mutex = client.mutex(prefix + key)

    const guard = await mutex.acquire()
    assert.equal(await tryLock(key), null)
    await guard.release()

    const unlock = await tryLock(key)
    assert.ok(unlock)
    assert.equal(await mutex.tryAcquire(), null)
    assert.equal((await client.inspect(prefix + key)).holder, 'foreign')
    await assert.rejects(mutex.acquire({ waitMs: 60 }), LockTimeoutError)
    const waiting = mutex.acquire({ waitMs: 10_000 })
    await later(30)
    await unlock()
    const next = await waiting
    assert.equal(next.isHeld, true)
    assert.equal(await tryLock(key), null)
    await next.release()
  })

  test(`${name} and Quorlock together never count wrong`, long('stress test'), async () => {
    const { prefix, tryLock } = make()
    const key = `count:${name}`
    let inside = 0
    let counted = 0
    const section = async (): Promise<void> => {
      assert.equal(++inside, 1, 'two holders at once')
      const seen = counted
      await later(1)
      counted = seen + 1
      inside--
    }
    const ours = async (): Promise<void> => {
      for (let i = 0; i < 10; i++) {
        await client.mutex(prefix + key).using({ waitMs: 30_000 }, section)
      }
    }
    const theirs = async (): Promise<void> => {
      for (let i = 0; i < 10;) {
        const unlock = await tryLock(key)
        if (unlock === null) continue
        await section()
        await unlock()
        i++
      }
    }
    await Promise.all([ours(), theirs(), ours(), theirs()])
    assert.equal(counted, 40)
  })
}

test("redlock-universal's LockManager excludes only a client of its first server by default", async (t) => {
  const { IoredisAdapter, LockAcquisitionError, LockManager } = await import('redlock-universal')
  const keyPrefix = 'managed:'
  const nodes = redis.map((one) => new IoredisAdapter(one, { keyPrefix }))
  const manager = new LockManager({ nodes, defaultRetryAttempts: 0 })
  const urls = servers.map((server) => server.url)
  const all = new Client(urls, { keyPrefix })
  // If the first server were used first, the others would look as if they had lost their data.
  await all.mutex('first use').using(() => undefined)
  const first = new Client(urls.slice(0, 1), { keyPrefix })
  t.after(() => Promise.all([first.close(), all.close()]))

  await manager.acquireLock('single')
  await manager.acquireBatch(['batch'])
  for (const key of ['single', 'batch']) {
    assert.equal(await first.mutex(key).tryAcquire(), null)
    assert.equal(await all.mutex(key).using((guard) => guard.isHeld), true)
  }

  await manager.acquireLock('majority', { useRedLock: true })
  assert.equal(await all.mutex('majority').tryAcquire(), null)

  await first.multi(['a', 'b']).using(async () => {
    await assert.rejects(manager.acquireLock('a'), LockAcquisitionError)
    await assert.rejects(manager.acquireBatch(['b', 'c']), LockAcquisitionError)
  })
})
