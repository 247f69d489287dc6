// The BullMQ scheduler without Quorlock. BullMQ ignores a job while another job has its deduplication ID.

import { setTimeout as sleep } from 'node:timers/promises'
import { Queue } from 'bullmq'
import pg from 'pg'

const connection = { host: 'localhost', port: 6379 }
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error)
const defaultJobOptions = { removeOnComplete: 1000, removeOnFail: 1000 }
const queue = new Queue('payments', { connection, defaultJobOptions }).on('error', console.error)

for (;;) {
  try {
    const unpaid = await pool.query("SELECT id, amount FROM payments WHERE status = 'unpaid'")
    for (const payment of unpaid.rows) {
      await queue.add('charge', payment, { deduplication: { id: `payment-${payment.id}` } })
    }
  } catch (error) {
    console.error('publishing failed, and will be retried', error)
  }
  await sleep(5_000)
}
