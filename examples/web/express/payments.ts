import pg from 'pg'
import { AlreadyDoneError, type Guard } from 'quorlock'

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true })
// Without these listeners, a lost database connection terminates the process.
pool.on('error', console.error)
pool.on('connect', (connection) => connection.on('error', console.error))

export class PaymentRejectedError extends Error {}

export async function pay(guard: Guard, id: number, amount: number, key: string): Promise<void> {
  const tx = await pool.connect()
  try {
    await tx.query('BEGIN')
    await guard.fence((sql) => tx.query(sql), { done: `payment:${id}:${key}` })
    const { rows } = await tx.query('SELECT balance FROM invoices WHERE id = $1', [id])
    if (rows.length === 0) throw new PaymentRejectedError('No such invoice')
    if (amount > rows[0].balance) throw new PaymentRejectedError('Amount too large')
    await tx.query('UPDATE invoices SET balance = $1 WHERE id = $2', [rows[0].balance - amount, id])
    await tx.query('COMMIT')
  } catch (error) {
    await tx.query('ROLLBACK')
    // AlreadyDoneError means that an earlier request committed this payment.
    if (!(error instanceof AlreadyDoneError)) throw error
  } finally {
    tx.release()
  }
}
