// Publishes and charges payments. The programs and the unit tests call these two functions.

import { PublishError } from 'quorlock'
import { addLockedBulk } from 'quorlock/bullmq'
import { pool, recordResult, startAttempt, update } from './database.mjs'
import { nameOf } from './names.mjs'
import { callProvider } from './provider.mjs'

/** @typedef {import('./database.mjs').Attempt} Attempt */

export const PAGE = 1000
const WEEK_MS = 7 * 24 * 60 * 60 * 1000
const UNPAID = "SELECT id, attempt FROM payments WHERE status = 'unpaid'"
// The queue does not count the jobs that wait for a rate. A page is therefore empty, which ends the
// pass, if more than two pages of earlier payments have not started. A retrying payment has started.
const BACKLOG = `${UNPAID} AND started < attempt AND id <= $1 ORDER BY id OFFSET ${2 * PAGE}`
const NEXT_PAGE = `${UNPAID} AND (id > $1 OR $1 IS NULL)
  AND NOT EXISTS (${BACKLOG}) ORDER BY id LIMIT ${PAGE}`
const SET_UNKNOWN = `UPDATE payments
  SET status = 'unknown', started = attempt, started_at = coalesce(started_at, now())
  WHERE status = 'unpaid' AND id = $1 AND attempt = $2`

/**
 * Charges one attempt at a payment, and records the result.
 * @param {{ data: Attempt }} job
 */
export async function charge({ data: { id, attempt } }) {
  const due = await startAttempt({ id, attempt })
  if (due === undefined) return
  const status = await callProvider(due, nameOf({ id, attempt }))
  await recordResult({ id, attempt, amount: due.amount, status })
}

/**
 * Publishes the unpaid payments after an ID. Returns the last ID, or `null` after the last page.
 * @param {import('quorlock').Client} client
 * @param {import('quorlock/bullmq').LockedQueue<Attempt>} queue
 * @param {Attempt['id'] | null} after
 */
export async function publishPage(client, queue, after) {
  /** @type {Attempt[]} */
  const rows = (await pool.query(NEXT_PAGE, [after])).rows
  const jobs = rows.map((data) => {
    const lock = client.once(nameOf(data), WEEK_MS)
    return { lock, name: 'charge', data }
  })
  // The call skips queued, running and completed jobs. The next pass retries the failed jobs.
  const results = await addLockedBulk(queue, jobs).catch((error) => {
    if (!(error instanceof PublishError)) throw error
    console.error(error.message)
    return error.results
  })
  // An unpaid row would be charged again once Redis and the provider have forgotten its name.
  for (const row of rows.filter((_, index) => results[index].status === 'done')) {
    const isSet = await update(SET_UNKNOWN, [row.id, row.attempt])
    if (isSet) console.error(`${nameOf(row)} is done, but still unpaid. Run resolve.py`)
  }
  return rows.length === PAGE ? rows[PAGE - 1].id : null
}
