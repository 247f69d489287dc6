// Reads and writes payments. schema.sql has the tables and the two functions.

import pg from 'pg'
import { DATABASE_URL } from './settings.mjs'

/** @typedef {{ id: number, attempt: number }} Attempt */
/** @typedef {{ amount: number, customer: string, payment_method: string }} Payment */
/** @typedef {Attempt & { amount: number, status: string }} Result */

const SCHEMA = `SELECT 'start_attempt'::regproc, 'record_result'::regproc
  FROM payments, ledger, quorlock_fences, quorlock_done LIMIT 0`

// Without these listeners, a cut connection would crash the process.
export const pool = new pg.Pool({ connectionString: DATABASE_URL })
  .on('error', console.error)
  .on('connect', (db) => db.on('error', console.error))

/** Exits unless the database is ready. */
export async function checkSchema() {
  await pool.query(SCHEMA).catch((error) => {
    const cause = error.message || error.code
    console.error(`DATABASE_URL must name a database that has schema.sql loaded: ${cause}`)
    process.exit(1)
  })
}

/**
 * Returns the payment, unless it is no longer unpaid or the attempt's deadline has passed.
 * @param {Attempt} attempt
 * @returns {Promise<Payment | undefined>}
 */
export async function startAttempt({ id, attempt }) {
  const sql = 'SELECT amount, customer, payment_method FROM start_attempt($1, $2)'
  return (await pool.query(sql, [id, attempt])).rows[0]
}

/**
 * Records a result, unless it is already recorded.
 * @param {pg.Pool | pg.PoolClient} db
 * @param {Result} result
 */
export async function recordResult(db, { id, attempt, amount, status }) {
  const sql = 'SELECT record_result($1, $2, $3, $4) AS unexpected'
  const { rows } = await db.query(sql, [id, attempt, amount, status])
  if (rows[0].unexpected) console.error(`payment:${id}:${attempt} was charged unexpectedly`)
}

/** @param {(tx: pg.PoolClient) => Promise<void>} work */
export async function transaction(work) {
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
