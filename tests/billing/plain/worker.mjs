// The BullMQ worker without Quorlock. A conditional UPDATE records each payment once.

import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'bullmq'
import pg from 'pg'

const DUE = "SELECT amount FROM payments WHERE id = $1 AND attempt = $2 AND status = 'unpaid'"
const RECORD =
  "UPDATE payments SET status = $1 WHERE id = $2 AND attempt = $3 AND status = 'unpaid'"
const connection = { host: 'localhost', port: 6379 }
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error)
pool.on('connect', (db) => db.on('error', console.error))

/** Simulates a payment provider, which charges each idempotency key at most once. */
async function callProvider(amount, key) {
  console.log('charging', key)
  if (key === 'payment:3:1') return 'declined'
  const sql = 'INSERT INTO provider_charges VALUES ($1, $2) ON CONFLICT DO NOTHING'
  await pool.query(sql, [key, amount])
  await sleep(3_000)
  return 'paid'
}

async function transaction(work) {
  const tx = await pool.connect()
  try {
    await tx.query('BEGIN')
    await work(tx)
    await tx.query('COMMIT')
  } catch (error) {
    await tx.query('ROLLBACK')
    throw error
  } finally {
    tx.release()
  }
}

async function charge({ data: { id, attempt } }) {
  const [due] = (await pool.query(DUE, [id, attempt])).rows
  if (!due) return
  const status = await callProvider(due.amount, `payment:${id}:${attempt}`)
  await transaction(async (tx) => {
    if ((await tx.query(RECORD, [status, id, attempt])).rowCount === 0) return
    await tx.query('INSERT INTO ledger VALUES ($1, $2, $3)', [id, due.amount, status])
  })
}

new Worker('payments', charge, { connection })
  .on('failed', (job, error) => console.error(error))
  .on('error', console.error)
