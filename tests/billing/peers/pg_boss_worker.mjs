// The pg-boss worker. It uses the example project's database and provider.
// Without the environment variable SLOTS, the worker has pg-boss's defaults.

import { PgBoss } from 'pg-boss'
import { recordResult, startAttempt } from './database.mjs'
import { callProvider } from './provider.mjs'
import { DATABASE_URL } from './settings.mjs'

async function charge({ id, attempt }) {
  const due = await startAttempt({ id, attempt })
  if (due === undefined) return
  const status = await callProvider(due, `payment:${id}:${attempt}`)
  await recordResult({ id, attempt, amount: due.amount, status })
}

/** Returns a job's own result, so that one failure does not fail its batch. */
function settle({ id, data }) {
  return charge(data).then(
    () => ({ id, status: 'completed' }),
    (error) => ({ id, status: 'failed', output: error }),
  )
}

const slots = Number(process.env.SLOTS)
const notify = slots > 0
const boss = new PgBoss({ connectionString: DATABASE_URL, useListenNotify: notify })
await boss.on('error', console.error).start()
await boss.createQueue('payments', { policy: 'exclusive', notify })
// By default, a worker fetches one job every two seconds.
const batches = slots ? { batchSize: slots, burstWhenBatchFull: true } : {}
const options = { ...batches, perJobResults: true }
await boss.work('payments', options, (jobs) => Promise.all(jobs.map(settle)))
console.log('the worker is ready')
