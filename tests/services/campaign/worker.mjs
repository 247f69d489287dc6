// A BullMQ worker that debits accounts in PostgreSQL. worker.py runs the same job in Dramatiq.
import { unlinkSync, writeSync } from 'node:fs'
import { createRequire } from 'node:module'
import { Worker } from 'bullmq'
import { AlreadyDoneError, Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

const { Pool } = createRequire(new URL('../node/', import.meta.url))('pg')
const { env } = process
const ttlMs = Number(env.TTL_MS)
const client = new Client(env.NODES.split(','), { ttlMs, fencing: 'required' })
const pool = new Pool({ connectionString: env.DATABASE, lock_timeout: ttlMs })
const emit = (e, o = '') => writeSync(1, `${JSON.stringify({ e, o })}\n`)

/** Suspends this process if the campaign has requested a fault here. Each request fires once. */
function stopIfRequested(payment, point) {
  try {
    unlinkSync(`${env.STOPS}/${payment} ${point}`)
  } catch (error) {
    if (error.code === 'ENOENT') return
    throw error
  }
  emit('suspended', payment)
  process.kill(process.pid, 'SIGSTOP')
}

/** Begins a fenced transaction, and reports rejections. The control only checks the lock. */
async function begin(db, guard, payment, writes) {
  async function execute(sql) {
    // The guard's own check has passed, so only the database can reject the write.
    if (writes) stopIfRequested(payment, 'before write')
    try {
      await db.query(sql)
    } catch (error) {
      if (error.message.includes('_rejected_')) {
        emit(sql.includes('quorlock_done') ? 'already_done' : 'stale_token', payment)
      }
      throw error
    }
  }

  await db.query('BEGIN')
  if (env.FENCE === 'on') {
    await guard.fence(execute, writes ? { done: payment } : {})
  } else {
    guard.check()
    await execute('SELECT 1')
  }
}

/** Debits the account. With `split`, the read and the write are in separate transactions. */
async function debit({ data: { payment, account, cents, split } }, guard) {
  const db = await pool.connect()
  try {
    await begin(db, guard, payment, !split)
    const { rows } = await db.query('SELECT cents FROM accounts WHERE id = $1', [account])
    if (split) {
      await db.query('COMMIT')
      await begin(db, guard, payment, true)
    }
    const balance = rows[0].cents - cents
    await db.query('UPDATE accounts SET cents = $1 WHERE id = $2', [balance, account])
    await db.query('INSERT INTO charges VALUES ($1, $2, $3)', [payment, account, cents])
    stopIfRequested(payment, 'before commit')
    await db.query('COMMIT')
  } catch (error) {
    await db.query('ROLLBACK')
    // An earlier delivery has committed the job's only debit.
    if (error instanceof AlreadyDoneError) return
    throw error
  } finally {
    db.release()
  }
  emit('charged', payment)
  stopIfRequested(payment, 'after commit')
}

const processor = lockedProcessor(client, debit, { key: (job) => job.data.account })
const worker = new Worker('payments', processor, {
  connection: { url: env.QUEUE },
  concurrency: 4,
  // Redeliver a dead worker's jobs within seconds instead of minutes.
  lockDuration: 2 * ttlMs,
  stalledInterval: ttlMs,
  maxStalledCount: 1000,
})
worker.on('error', (error) => console.error(error))
worker.on('failed', (job, error) => console.error(job?.data.payment, String(error)))
process.once('SIGTERM', async () => {
  await worker.close()
  await Promise.all([client.close(), pool.end()])
  emit('closed')
})
await worker.waitUntilReady()
emit('ready')
