// Reads and writes payments. schema.sql has the tables and the two functions.

import { UnrecoverableError } from 'bullmq'
import pg from 'pg'
import { nameOf } from './names.mjs'
import { DATABASE_URL } from './settings.mjs'

/** @typedef {{ id: number | string, attempt: number }} Attempt */
/** @typedef {{ amount: number, customer: string, payment_method: string }} Payment */
/** @typedef {Attempt & { amount: number, status: string }} Result */

const SCHEMA = `SELECT 'start_attempt'::regproc, 'record_result'::regproc FROM payments, ledger LIMIT 0`
const IS_UNKNOWN = "SELECT id FROM payments WHERE id = $1 AND status = 'unknown'"
const TIMEOUTS = { connectionTimeoutMillis: 10_000, query_timeout: 10_000 }

// Without these listeners, a cut connection would crash the process.
export const pool = new pg.Pool({ connectionString: DATABASE_URL, ...TIMEOUTS })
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
 * Returns whether a statement changed a row. It cannot commit after its caller has timed out.
 * @param {string} sql
 * @param {unknown[]} values
 */
export async function update(sql, values) {
  const db = await pool.connect()
  try {
    await db.query("BEGIN; SET LOCAL lock_timeout = '3s'")
    const { rowCount } = await db.query(sql, values)
    await db.query('COMMIT')
    db.release()
    return Boolean(rowCount)
  } catch (error) {
    db.release(true) // Closing the connection rolls the transaction back.
    throw error
  }
}

/**
 * Returns the payment, unless it is no longer unpaid. Throws if it is unknown.
 * @param {Attempt} attempt
 * @returns {Promise<Payment | undefined>}
 */
export async function startAttempt({ id, attempt }) {
  const sql = 'SELECT amount, customer, payment_method FROM start_attempt($1, $2)'
  const [due] = (await pool.query(sql, [id, attempt])).rows
  if (due === undefined && (await pool.query(IS_UNKNOWN, [id])).rowCount)
    throw new UnrecoverableError(`${nameOf({ id, attempt })} has an unknown result. Run resolve.py`)
  return due
}

/**
 * Records a result, unless it is already recorded.
 * @param {Result} result
 */
export async function recordResult({ id, attempt, amount, status }) {
  const sql = 'SELECT record_result($1, $2, $3, $4) AS unexpected'
  const { rows } = await pool.query(sql, [id, attempt, amount, status])
  if (rows[0].unexpected) console.error(`${nameOf({ id, attempt })} was charged unexpectedly`)
}
