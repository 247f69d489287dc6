// The BullMQ job of test_broker_restarts.py. With the argument `publish`, publishes the backlog.
import { appendFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'

const require = createRequire(new URL('../../bindings-node/package.json', import.meta.url))
const { Queue, Worker } = require('bullmq')
const { Client } = require('quorlock')
const { lockedProcessor } = require('quorlock/bullmq')

const { BROKER, HAS_RATE, JOBS, RUNS } = process.env
const connection = { host: '127.0.0.1', port: Number(new URL(BROKER).port) }

async function order(job) {
  await sleep(HAS_RATE ? 0 : 400)
  appendFileSync(RUNS, `${job.data.name}\n`)
}

if (process.argv[2] === 'publish') {
  const queue = new Queue('orders', { connection })
  for (let number = 0; number < Number(JOBS); number++)
    await queue.add('order', { name: `job-${number}-` })
  await queue.close()
} else {
  const client = new Client(BROKER)
  const rate = client.rate('partner', 5, { perMs: 1_000 })
  const processor = HAS_RATE ? lockedProcessor(client, order, { rate: () => rate }) : order
  new Worker('orders', processor, { connection, concurrency: 2 }).on('error', console.error)
}
