// Runs one BullMQ contender: `jobs-worker.mjs LIBRARY QUORLOCK_DIRECTORY BROKER_URL NODE_URL…`.
// tests/bench/compare/jobs.py describes the commands. Each process loads only its own lock library.
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'

const TICKET_TTL_MS = 600_000
const RETENTION_MS = 604_800_000
/** The number of jobs in one plain `addBulk` call. */
const CHUNK = 500
const SLOTS = 20

const [library, directory, broker, ...nodes] = process.argv.slice(2)
const connection = { host: '127.0.0.1', port: Number(new URL(broker).port) }
const queue = new Queue(`jobs-${process.pid}`, { connection })
const count = (values, value) => values.filter((one) => one === value).length

// `publishAll` and `publish` return a status for each row. `wrap` turns the work into a processor.
const libraries = {
  plain: () => ({
    // BullMQ does not report which jobs it ignored, so there are no statuses.
    async publishAll(names) {
      for (let first = 0; first < names.length; first += CHUNK) {
        const chunk = names.slice(first, first + CHUNK)
        await queue.addBulk(
          chunk.map((name) => ({ name: 'pay', data: { name }, opts: { jobId: name } })),
        )
      }
    },
  }),

  async 'redis-semaphore'() {
    const { Mutex, RedlockMutex } = await import('redis-semaphore')
    const redises = nodes.map((url) => new Redis(url))
    const mutex = (name, options) =>
      redises.length === 1
        ? new Mutex(redises[0], name, options)
        : new RedlockMutex(redises, name, options)
    const forQueue = { lockTimeout: TICKET_TTL_MS, refreshInterval: 0, acquireAttemptsLimit: 1 }
    return {
      async publish(name) {
        const lock = mutex(name, forQueue)
        if (!(await lock.tryAcquire())) return 'held'
        await queue.add('pay', { name, identifier: lock.identifier })
        return 'published'
      },
      wrap: (work) => async (job) => {
        const { name, identifier } = job.data
        const lock = mutex(name, { identifier, acquiredExternally: true })
        await lock.acquire()
        await work()
        await lock.release()
      },
    }
  },

  quorlock() {
    // From inside the package, its own name resolves to the package itself.
    const require = createRequire(join(directory, 'package.json'))
    const { Client } = require('quorlock')
    const { addLocked, addLockedBulk, lockedProcessor } = require('quorlock/bullmq')
    const client = new Client(nodes)
    const lockOf = (name) => client.once(name, RETENTION_MS)
    const options = { ttlMs: TICKET_TTL_MS }
    return {
      async publishAll(names) {
        const jobs = names.map((name) => ({ lock: lockOf(name), name: 'pay', data: { name } }))
        return (await addLockedBulk(queue, jobs, options)).map(({ status }) => status)
      },
      async publish(name) {
        const job = await addLocked(queue, lockOf(name), 'pay', { name }, options)
        return job === null ? 'held' : 'published'
      },
      // As in the guides, the work takes the job and the guard, but no signal.
      wrap: (work) => lockedProcessor(client, (_job, _guard) => work()),
    }
  },
}

const contender = await libraries[library]()
let round = 0

/** Returns names of which `queuedPercent` in each 100 are the same in every round. The others are new. */
function namesOf(rows, queuedPercent = 0) {
  round++
  const nameOf = (_, row) => `payment-${queue.name}-${row % 100 < queuedPercent ? 0 : round}-${row}`
  return Array.from({ length: rows }, nameOf)
}

async function timePublishing(names, publish) {
  const before = await queue.getWaitingCount()
  const start = performance.now()
  const statuses = await publish(names)
  const ms = performance.now() - start
  const added = (await queue.getWaitingCount()) - before
  if (statuses === undefined) return [ms, added, added, names.length - added]
  return [ms, added, count(statuses, 'published'), count(statuses, 'held')]
}

const commands = {
  bulk: (rows, queuedPercent) => timePublishing(namesOf(rows, queuedPercent), contender.publishAll),

  publish: (rows) =>
    timePublishing(namesOf(rows), async (names) => {
      const statuses = []
      for (const name of names) statuses.push(await contender.publish(name))
      return statuses
    }),

  async run(rows, workMs) {
    const names = namesOf(rows)
    while (names.length > 0) await Promise.all(names.splice(0, 100).map(contender.publish))
    let [calls, completions] = [0, 0]
    const processor = contender.wrap(() => {
      calls++
      return sleep(workMs)
    })
    const worker = new Worker(queue.name, processor, {
      connection,
      concurrency: SLOTS,
      autorun: false,
    })
    worker.on('completed', () => ++completions === rows && worker.emit('finished'))
    worker.on('failed', (_, error) => worker.emit('error', error))
    await worker.waitUntilReady()
    const before = await queue.getCompletedCount()
    const start = performance.now()
    await Promise.race([once(worker, 'finished'), worker.run()])
    const ms = performance.now() - start
    await worker.close()
    return [ms, (await queue.getCompletedCount()) - before, calls, await queue.count()]
  },
}

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...words] = line.split(' ')
  console.log((await commands[command](...words.map(Number))).join(' '))
}
process.exit()
