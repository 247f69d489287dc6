// The DBOS scheduler. DBOS runs each workflow ID once.

import { setTimeout as sleep } from 'node:timers/promises'
import { DBOSClient } from '@dbos-inc/dbos-sdk'
import { pool } from './database.mjs'
import { DATABASE_URL } from './settings.mjs'

const options = { systemDatabaseUrl: DATABASE_URL, systemDatabasePool: pool }
const client = await DBOSClient.create(options)

function enqueue(row) {
  const workflowID = `payment:${row.id}:${row.attempt}`
  return client.enqueue({ workflowName: 'charge', queueName: 'payments', workflowID }, row)
}

for (;;) {
  const { rows } = await pool.query("SELECT id, attempt FROM payments WHERE status = 'unpaid'")
  await Promise.all(rows.map(enqueue))
  await sleep(5_000)
}
