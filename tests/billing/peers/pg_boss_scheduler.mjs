// The pg-boss scheduler. An exclusive queue ignores a job while another job has its singleton key.

import { setTimeout as sleep } from 'node:timers/promises'
import { PgBoss } from 'pg-boss'
import { pool } from './database.mjs'
import { DATABASE_URL } from './settings.mjs'

// The worker's instance maintains the queue.
const boss = new PgBoss({ connectionString: DATABASE_URL, supervise: false, schedule: false })
await boss.on('error', console.error).start()

for (;;) {
  const { rows } = await pool.query("SELECT id, attempt FROM payments WHERE status = 'unpaid'")
  const jobs = rows.map((data) => ({ data, singletonKey: `payment:${data.id}:${data.attempt}` }))
  if (jobs.length > 0) await boss.insert('payments', jobs)
  await sleep(5_000)
}
