// A BullMQ worker for tests/bench/python/limits.py, which passes the settings as one JSON argument.
// It publishes each array of jobs that it reads from stdin, and exits when stdin closes.
import { openSync, writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

import { Queue, Worker } from 'bullmq'
import { Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

const { brokerPort, nodes, limit, slots, busyDelay, events } = JSON.parse(process.argv[2])
const file = openSync(events, 'a')
const record = (kind, job = -1) =>
  writeSync(file, `${JSON.stringify([kind, job, 'BullMQ', Date.now() / 1_000])}\n`)

const client = new Client(nodes, { nodeTimeoutMs: 1_000, connectTimeoutMs: 5_000 })
const work = async ({ data }) => {
  record('start', data.number)
  await sleep(data.seconds * 1_000)
  record('end', data.number)
}
const locked = lockedProcessor(client, work, {
  key: (job) => `customer:${job.data.customer}`,
  limit,
  busyMs: busyDelay ? busyDelay * 1_000 : undefined,
})
const processor = (job, token, signal) => {
  record('delivery', job.data.number)
  return locked(job, token, signal)
}

const connection = { host: '127.0.0.1', port: brokerPort }
const queue = new Queue('limits', { connection })
const worker = new Worker(queue.name, processor, { connection, concurrency: slots })
worker.on('failed', (job, error) => {
  console.error(error)
  record('failure', job?.data.number)
})
await Promise.all([client.health(), queue.waitUntilReady(), worker.waitUntilReady()])
record('ready')

for await (const line of createInterface({ input: process.stdin })) {
  const jobOf = (data) => ({ name: 'job', data, opts: { priority: data.priority } })
  await queue.addBulk(JSON.parse(line).map(jobOf))
}
process.exit()
