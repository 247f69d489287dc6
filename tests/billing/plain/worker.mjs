// The BullMQ worker without Quorlock. A conditional UPDATE records each payment once.

import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'bullmq'
import pg from 'pg'

const connection = { host: 'localhost', port: 6379 }
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error)
pool.on('connect', (db) => db.on('error', console.error))

/** Simulates a payment provider, which ignores a key that it has seen before. */
async function callProvider(amount, idempotencyKey) {
  const sql = 'INSERT INTO provider_charges VALUES ($1, $2) ON CONFLICT DO NOTHING'
  await pool.query(sql, [idempotencyKey, amount])
  await sleep(3_000)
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

async function charge(job) {
  const { id, amount } = job.data
  const key = `charge:${id}`
  const unpaid = await pool.query("SELECT 1 FROM payments WHERE id = $1 AND status = 'unpaid'", [
    id,
  ])
  if (unpaid.rowCount === 0) return
  console.log('started payment', id)
  await callProvider(amount, key)
  await transaction(async (tx) => {
    const sql = "UPDATE payments SET status = 'paid' WHERE id = $1 AND status = 'unpaid'"
    const paid = await tx.query(sql, [id])
    if (paid.rowCount === 1) await tx.query('INSERT INTO ledger VALUES ($1, $2)', [id, amount])
  })
  console.log('finished payment', id)
}

new Worker('payments', charge, { connection })
  .on('failed', (job, error) => console.error(error))
  .on('error', console.error)
