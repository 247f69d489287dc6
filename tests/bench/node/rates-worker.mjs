// A BullMQ publisher and worker for tests/bench/python/limits_rates.py.
// The arguments are the settings as JSON, and `publish`, `others` or `work`.
import { openSync, writeSync } from 'node:fs'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'

import { DelayedError, Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'

const settings = JSON.parse(process.argv[2])
const { nodes, limit, per, permits } = settings
const file = openSync(settings.events, 'a')
const now = () => Number(process.hrtime.bigint()) / 1e9
const record = (kind, job = -1) =>
  writeSync(file, `${JSON.stringify([kind, job, 'BullMQ', now()])}\n`)

const client = new Client(nodes, { nodeTimeoutMs: 1_000, connectTimeoutMs: 5_000 })
const connection = { host: '127.0.0.1', port: settings.brokerPort }

const keyOf = (number) => (number < settings.backlog ? 'customer' : 'small')

async function work({ data }) {
  record('start', data.number)
  await sleep(settings.seconds * 1_000)
  record('end', data.number)
}

function quorlockProcessor() {
  const rate = client.rate('api', limit, { perMs: per * 1_000 })
  const locks = permits ? { key: (job) => keyOf(job.data.number), limit: permits } : {}
  return lockedProcessor(client, work, { rate, ...locks })
}

function controlProcessor() {
  const { RateLimiterRedis } = createRequire(`${settings.peers}/node/`)('rate-limiter-flexible')
  const storeClient = new Redis(nodes[0])
  const limiter = new RateLimiterRedis({ storeClient, points: limit, duration: per })
  return async (job, token) => {
    try {
      await limiter.consume('api')
    } catch (rejection) {
      if (rejection instanceof Error) throw rejection
      const resetAt = Date.now() + rejection.msBeforeNext
      const waiting = settings.backlog - Number(await storeClient.get('finished'))
      const jitterMs = Math.round(Math.random() * waiting * settings.jitterPerJob * 1_000)
      await job.moveToDelayed(resetAt + jitterMs, token)
      throw new DelayedError()
    }
    await work(job)
    await storeClient.incr('finished')
  }
}

async function publish() {
  const queue = new Queue('rates', { connection })
  const send = (number) =>
    permits || settings.others
      ? addLocked(queue, client.once(`job:${keyOf(number)}:${number}`, 3_600_000), 'job', {
          number,
        })
      : queue.add('job', { number })
  if (process.argv[3] === 'publish') {
    for (let number = 0; number < settings.backlog; number++) await send(number)
  } else {
    for (let other = 0; other < settings.others; other++) {
      await sleep(2 * per * 1_000)
      record('publish', settings.backlog + other)
      await send(settings.backlog + other)
    }
  }
  await Promise.all([queue.close(), client.close()])
}

async function startWorker() {
  const limited = settings.isControl ? controlProcessor() : quorlockProcessor()
  const processor = (job, token, signal) => {
    record('delivery', job.data.number)
    return limited(job, token, signal)
  }
  const worker = new Worker('rates', processor, { connection, concurrency: settings.slots })
  worker.on('failed', (job, error) => {
    console.error(error)
    record('failure', job?.data.number)
  })
  await worker.waitUntilReady()
  record('ready')
}

await (process.argv[3] === 'work' ? startWorker() : publish())
