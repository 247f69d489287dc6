// The BullMQ worker without Quorlock. It uses the example project's database and provider.

import { Worker } from 'bullmq'
import { recordResult, startAttempt } from './database.mjs'
import { callProvider } from './provider.mjs'
import { BROKER_URL } from './settings.mjs'

/** Charges and records a payment. One statement records it, so no transaction is needed. */
async function charge({ data: { id, attempt } }) {
  const due = await startAttempt({ id, attempt })
  if (due === undefined) return
  const status = await callProvider(due, `payment:${id}:${attempt}`)
  await recordResult({ id, attempt, amount: due.amount, status })
}

new Worker('payments', charge, { connection: { url: BROKER_URL }, concurrency: 10 })
  .on('failed', (job, error) => console.error(`payment ${job?.data.id} failed: ${error}`))
  .on('error', console.error)
