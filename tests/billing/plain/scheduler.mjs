// The BullMQ scheduler without Quorlock. BullMQ ignores a job while another job has its deduplication ID.

import { setTimeout as sleep } from 'node:timers/promises'
import { Queue } from 'bullmq'
import { pool } from './database.mjs'
import { BROKER_URL } from './settings.mjs'

const connection = { url: BROKER_URL }
const backoff = { type: 'exponential', delay: 10_000 }
const defaultJobOptions = { attempts: 10, backoff, removeOnComplete: 1000, removeOnFail: 1000 }
const queue = new Queue('payments', { connection, defaultJobOptions }).on('error', console.error)

for (;;) {
  try {
    const { rows } = await pool.query("SELECT id, attempt FROM payments WHERE status = 'unpaid'")
    const opts = ({ id, attempt }) => ({ deduplication: { id: `payment-${id}-${attempt}` } })
    await queue.addBulk(rows.map((data) => ({ name: 'charge', data, opts: opts(data) })))
  } catch (error) {
    console.error('publishing failed, and will be retried', error)
  }
  await sleep(5_000)
}
