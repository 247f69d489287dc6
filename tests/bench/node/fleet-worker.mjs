// Callers of one lock for ../compare/fleet.py. Each line on stdin is a command, and each reply is a line of numbers.
import { createRequire } from 'node:module'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

const { isPeer, directory, urls, clients, kind, key, limit, due } = JSON.parse(process.argv[2])
const WAIT = { waitMs: 600_000 }

/** Connects a client, and returns an acquire function for each lock type. */
async function connectQuorlock() {
  const { Client } = createRequire(`${directory}/`)('quorlock')
  const client = new Client(urls)
  await client.health()
  return {
    mutex: (name = key) => client.mutex(name).acquire(WAIT),
    multi: () => client.multi([key, `${key}:second`]).acquire(WAIT),
    semaphore: () => client.semaphore(key, limit).acquire(WAIT),
    // The long TTL keeps the holder's renewals out of the waiters' counts.
    blockSemaphore: () => client.semaphore(key, limit).acquire({ ...WAIT, ttlMs: 120_000 }),
    read: () => client.rwlock(key).read().acquire(WAIT),
    write: () => client.rwlock(key).write().acquire(WAIT),
    once: () => client.once(key, 60_000).begin(WAIT),
    schedule: () => client.schedule(key).begin({ due }),
    async election() {
      const election = client.elect(key)
      await election.waitUntilLeader()
      return { release: () => election.resign() }
    },
  }
}

async function connectPeer() {
  const { Redis } = await import('ioredis')
  const { RedlockMutex, RedlockSemaphore } = await import('redis-semaphore')
  const redis = urls.map((url) => new Redis(url))
  await Promise.all(redis.map((one) => one.ping()))
  const options = { acquireTimeout: WAIT.waitMs }
  const acquire = (lock) => lock.acquire().then(() => lock)
  return {
    mutex: () => acquire(new RedlockMutex(redis, key, options)),
    semaphore: () => acquire(new RedlockSemaphore(redis, key, limit, options)),
  }
}

const times = (count, start) => Array.from({ length: count }, (_, index) => start(index))
const connected = []
while (connected.length < clients) {
  const batch = Math.min(50, clients - connected.length)
  connected.push(...(await Promise.all(times(batch, isPeer ? connectPeer : connectQuorlock))))
}

/** Releases a lock, and records a run-once job or a firing as done. */
const end = (guard) => (kind === 'once' || kind === 'schedule' ? guard.complete() : guard.release())

let held = []
let acquired = 0
let inUse = 0
let failed = 0

/** Holds the lock for 0.5 to 1.5 times `holdMs`. An error terminates the process. */
async function call(index, holdMs) {
  const guard = await connected[index % clients][kind]()
  acquired += 1
  inUse += 1
  await sleep(holdMs * (0.5 + Math.random()))
  inUse -= 1
  if (guard !== null) await end(guard)
}

const commands = {
  /** Acquires every permit, or the write lock if the callers are readers. */
  async block() {
    const [locks] = connected
    const acquire = { read: locks.write, semaphore: locks.blockSemaphore }[kind] ?? locks[kind]
    held = await Promise.all(times(limit, () => acquire()))
  },
  async release() {
    await Promise.all(held.map(end))
  },
  start(callers, holdMs) {
    times(callers, (index) => call(index, holdMs))
  },
  loop(callers, holdMs) {
    times(callers, async (index) => {
      for (;;) await call(index, holdMs)
    })
  },
  /** Waits for `count` acquisitions, and returns the number so far. */
  async acquired(count) {
    while (acquired < count) await sleep(2)
    return [acquired]
  },
  /** Returns the average number of permits in use. */
  async usage(samples, intervalMs) {
    let total = 0
    for (let sample = 0; sample < samples; sample++) {
      await sleep(intervalMs)
      total += inUse
    }
    return [total / samples]
  },
  /** Acquires ten unrelated locks, and starts calls at a fixed rate. A slow machine can exceed `waitersMax`. */
  async flood(perSecond, holdMs) {
    held = await Promise.all(times(10, (index) => connected[0].mutex(`${key}:${index}`)))
    const start = performance.now()
    let started = 0
    setInterval(() => {
      while (started < ((performance.now() - start) * perSecond) / 1000)
        call(started++, holdMs).catch(() => (failed += 1))
    }, 5)
  },
  lost: () => [held.filter((guard) => !guard.isHeld).length, failed],
}

console.log(process.pid)
for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...numbers] = line.split(' ')
  console.log(((await commands[name](...numbers.map(Number))) ?? []).join(' '))
}
process.exit()
