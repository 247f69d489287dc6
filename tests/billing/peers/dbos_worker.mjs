// The DBOS worker. It uses the example project's database and provider.
// Without the environment variable SLOTS, the queue has DBOS's defaults.

import { DBOS } from '@dbos-inc/dbos-sdk'
import pg from 'pg'
import { recordResult, startAttempt } from './database.mjs'
import { callProvider } from './provider.mjs'
import { DATABASE_URL } from './settings.mjs'

/** Returns the provider's result. A retry of this step must check the attempt's deadline again. */
async function pay({ id, attempt }) {
  const due = await startAttempt({ id, attempt })
  if (due === undefined) return null
  const status = await callProvider(due, `payment:${id}:${attempt}`)
  return { id, attempt, amount: due.amount, status }
}

async function charge(row) {
  const result = await DBOS.runStep(() => pay(row), { name: 'pay', retriesAllowed: true })
  if (result === null) return
  await DBOS.runStep(() => recordResult(result), { name: 'record', retriesAllowed: true })
}

DBOS.registerWorkflow(charge, { name: 'charge' })
DBOS.setConfig({
  name: 'shop',
  systemDatabaseUrl: DATABASE_URL,
  systemDatabasePool: new pg.Pool({ connectionString: DATABASE_URL }),
  enableOTLP: false,
  runAdminServer: false,
})
await DBOS.launch()
// A free slot stays empty until the next poll, which is once per second by default.
const slots = Number(process.env.SLOTS)
const options = slots ? { workerConcurrency: slots, minPollingIntervalMs: 10 } : {}
await DBOS.registerQueue('payments', options)
console.log('the worker is ready')
