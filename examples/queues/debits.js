// Applies each debit once, even if BullMQ redelivers the job. Needs `pg` and Quorlock's tables.
import { Worker } from 'bullmq'
import pg from 'pg'
import { AlreadyDoneError, Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

const connection = { host: '127.0.0.1', port: 6379 }
const client = new Client('redis://localhost')
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL })

async function debit(job, guard) {
  const { payment, account, amount } = job.data
  const tx = await pool.connect()
  try {
    await tx.query('BEGIN')
    await guard.fence((sql) => tx.query(sql), { done: `debit:${payment}` })
    await tx.query('UPDATE accounts SET balance = balance - $1 WHERE id = $2', [amount, account])
    await tx.query('COMMIT')
  } catch (error) {
    await tx.query('ROLLBACK')
    if (!(error instanceof AlreadyDoneError)) throw error
  } finally {
    tx.release()
  }
}

new Worker(
  'debits',
  lockedProcessor(client, debit, { key: (job) => `account:${job.data.account}` }),
  { connection },
)
