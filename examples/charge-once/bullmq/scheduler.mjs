// Publishes a job for each unpaid payment, one page at a time: `node scheduler.mjs`.

import { setTimeout as sleep } from 'node:timers/promises'
import { Queue } from 'bullmq'
import { Client } from 'quorlock'
import { checkSchema, pool } from './database.mjs'
import { PAGE, publishPage } from './payments.mjs'
import { BROKER_URL, logError, REDIS_URL } from './settings.mjs'
import { onShutdown } from './shutdown.mjs'

await checkSchema()
const client = new Client(REDIS_URL)
const backoff = { type: 'exponential', delay: 10_000 }
const defaultJobOptions = { attempts: 10, backoff, removeOnComplete: 1000, removeOnFail: 1000 }
const queue = new Queue('payments', { connection: { url: BROKER_URL }, defaultJobOptions })
queue.on('error', logError)
console.log('the scheduler has started')

let isStopping = false
onShutdown(() => (isStopping = true))

/** Waits until less than one page of jobs is waiting. Returns `false` if the scheduler must stop. */
async function waitForRoom() {
  for (let polls = 1; !isStopping; polls++) {
    if ((await queue.getJobCountByTypes('waiting', 'prioritized')) < PAGE) return true
    await sleep(200)
    if (polls % 1500 === 0) console.warn('the payment queue has been full for 5 minutes')
  }
  return false
}

/** @type {number | string | null} */
let after = null
while (!isStopping) {
  try {
    if (await waitForRoom()) after = await publishPage(client, queue, after)
    if (after !== null) continue
  } catch (error) {
    console.error(`publishing failed, and will be retried: ${error}`)
  }
  if (!isStopping) await sleep(5_000)
}
await Promise.all([queue.close(), client.close(), pool.end()])
