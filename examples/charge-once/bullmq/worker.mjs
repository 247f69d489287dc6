// Charges the queued payments: `node worker.mjs`.

import { Worker } from 'bullmq'
import { Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'
import { checkSchema, pool } from './database.mjs'
import { charge } from './payments.mjs'
import { BROKER_URL, logError, REDIS_URL } from './settings.mjs'
import { onShutdown } from './shutdown.mjs'

await checkSchema()
const client = new Client(REDIS_URL)
const options = { connection: { url: BROKER_URL }, concurrency: 10 }
const processor = lockedProcessor(client, charge, { whenUnlocked: 'fail' })
const worker = new Worker('payments', processor, options)
  .on('failed', (job, error) => console.error(`payment ${job?.data.id} failed: ${error}`))
  .on('error', logError)
  .once('ready', () => console.log('the worker has started'))

onShutdown(async () => {
  await worker.close() // Waits for the running jobs.
  await Promise.all([client.close(), pool.end()])
})
