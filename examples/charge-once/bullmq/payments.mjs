// Publishes and charges payments. The programs and the unit tests call these two functions.

import { addLockedBulk } from 'quorlock/bullmq'
import { pool, recordResult, startAttempt, transaction } from './database.mjs'
import { callProvider } from './provider.mjs'

/** @typedef {import('./database.mjs').Attempt} Attempt */

export const PAGE = 1000
const WEEK_MS = 7 * 24 * 60 * 60 * 1000
const UNPAID = "SELECT id, attempt FROM payments WHERE status = 'unpaid'"
const NEXT_PAGE = `${UNPAID} AND (id > $1 OR $1 IS NULL) ORDER BY id LIMIT ${PAGE}`

/**
 * Charges one attempt at a payment, and records the result.
 * @param {{ data: Attempt }} job
 * @param {import('quorlock').Guard} guard
 */
export async function charge({ data: { id, attempt } }, guard) {
  const due = await startAttempt({ id, attempt })
  if (due === undefined) return
  const status = await callProvider(due, guard.resource)
  await transaction(async (tx) => {
    await guard.fence((sql) => tx.query(sql), { done: guard.resource })
    await recordResult(tx, { id, attempt, amount: due.amount, status })
  })
}

/**
 * Publishes the unpaid payments after an ID. Returns the last ID, or `null` after the last page.
 * @param {import('quorlock').Client} client
 * @param {import('quorlock/bullmq').LockedQueue<Attempt>} queue
 * @param {number | null} after
 */
export async function publishPage(client, queue, after) {
  /** @type {Attempt[]} */
  const rows = (await pool.query(NEXT_PAGE, [after])).rows
  const jobs = rows.map((data) => {
    const lock = client.once(`payment:${data.id}:${data.attempt}`, WEEK_MS)
    return { lock, name: 'charge', data }
  })
  // The call skips queued, running and completed jobs. It logs failures, which the next pass retries.
  const results = await addLockedBulk(queue, jobs)
  for (const { id, attempt } of rows.filter((_, index) => results[index].status === 'done')) {
    const { rowCount } = await pool.query(`${UNPAID} AND id = $1 AND attempt = $2`, [id, attempt])
    if (rowCount) console.error(`payment:${id}:${attempt} is done, but still unpaid`)
  }
  return rows.length === PAGE ? rows[PAGE - 1].id : null
}
