// Measures the cost of a lock on the whole way of a BullMQ job: `node jobs.mjs [JOBS] [ROUNDS]`.
//
// One caller publishes jobs with separate locks. One worker with 20 slots then runs them, for 2 ms each. The variants
// take turns in each round, so that all of them meet the same noise.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'

import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'
import { startServers } from 'quorlock-test-servers'
import { Mutex, RedlockMutex } from 'redis-semaphore'

import { Figures, median } from './figures.mjs'

const [JOBS = 1_000, ROUNDS = 5] = process.argv.slice(2).map(Number)
const SLOTS = 20
const TICKET_TTL_MS = 600_000
const RETENTION_MS = 3_600_000
const BASELINE = 'redis-semaphore'

const work = () => sleep(2)
const addPlain = (queue, name) => queue.add('pay', { name })

/** Returns how each variant publishes and processes a job. */
function variantsOf(client, redises) {
  const peer = (name, options) =>
    redises.length === 1
      ? new Mutex(redises[0], name, options)
      : new RedlockMutex(redises, name, options)
  const addWith = (lockOf) => (queue, name) =>
    addLocked(queue, lockOf(name), 'pay', { name }, { ttlMs: TICKET_TTL_MS })
  return {
    'no lock': { publish: addPlain, process: work },
    [BASELINE]: {
      async publish(queue, name) {
        const lock = peer(name, { lockTimeout: TICKET_TTL_MS, refreshInterval: 0 })
        await lock.acquire()
        await queue.add('pay', { name, identifier: lock.identifier })
      },
      async process({ data: { name, identifier } }) {
        const lock = peer(name, { identifier, acquiredExternally: true })
        await lock.acquire()
        await work()
        await lock.release()
      },
    },
    'mutex ticket': {
      publish: addWith((name) => client.mutex(name)),
      process: lockedProcessor(client, work),
    },
    'run-once ticket': {
      publish: addWith((name) => client.once(name, RETENTION_MS)),
      process: lockedProcessor(client, work),
    },
    key: {
      publish: addPlain,
      process: lockedProcessor(client, work, { key: (job) => job.data.name }),
    },
  }
}

/** Returns how many jobs per second are published and run. */
async function measure(variant, name, connection) {
  const queue = new Queue(name, { connection })
  const options = { connection, concurrency: SLOTS, autorun: false }
  const worker = new Worker(name, variant.process, options)
  try {
    await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])
    const start = performance.now()
    for (let number = 0; number < JOBS; number++) await variant.publish(queue, `${name}:${number}`)
    const published = performance.now()
    let completed = 0
    worker.on('completed', () => ++completed === JOBS && worker.emit('finished'))
    worker.on('failed', (_, error) => worker.emit('error', error))
    await Promise.race([once(worker, 'finished'), worker.run()])
    const rate = (ms) => (JOBS * 1_000) / ms
    return { publishing: rate(published - start), running: rate(performance.now() - published) }
  } finally {
    await Promise.all([worker.close(), queue.close()])
  }
}

async function compare(figures, nodeCount) {
  const [broker, ...nodes] = await startServers(nodeCount + 1)
  const urls = nodes.map((node) => node.url)
  const [client, redises] = [new Client(urls), urls.map((url) => new Redis(url))]
  try {
    const variants = Object.entries(variantsOf(client, redises))
    const rounds = []
    // The first round warms up.
    for (let round = 0; round <= ROUNDS; round++) {
      const rates = {}
      for (const [who, variant] of variants) {
        const connection = { host: '127.0.0.1', port: broker.port }
        rates[who] = await measure(variant, `${who}-${round}`, connection)
      }
      if (round > 0) rounds.push(rates)
    }
    const bench = `BullMQ, lock servers: ${nodeCount}`
    for (const [who] of variants) {
      for (const step of ['publishing', 'running']) {
        const ratios = rounds.map((rates) => rates[who][step] / rates[BASELINE][step])
        figures.add(bench, who, step, median(rounds.map((rates) => rates[who][step])), 'jobs/s')
        figures.add(bench, who, `${step} ratio`, median(ratios), '')
      }
    }
  } finally {
    await Promise.all([client.close(), ...redises.map((redis) => redis.quit())])
    await Promise.all([broker, ...nodes].map((server) => server.stop()))
  }
}

const figures = new Figures()
for (const nodeCount of [1, 3]) await compare(figures, nodeCount)
figures.print()
