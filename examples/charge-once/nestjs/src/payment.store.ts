import { Injectable, Logger, type OnModuleInit } from '@nestjs/common'
import { UnrecoverableError } from 'bullmq'
import { DataSource } from 'typeorm'
import { nameOf } from './names.js'
import { Payment, type Attempt, type Result } from './payment.entity.js'

const SCHEMA = `SELECT 'start_attempt'::regproc, 'record_result'::regproc FROM payments, ledger LIMIT 0`
const UNPAID = "SELECT id, attempt FROM payments WHERE status = 'unpaid'"
// The queue does not count the jobs that wait for a rate. A page is therefore empty, which ends the
// pass, if more than two pages of earlier payments have not started. A retrying payment has started.
const BACKLOG = `${UNPAID} AND started < attempt AND id <= $1 ORDER BY id OFFSET 2 * $2`
const NEXT_PAGE = `${UNPAID} AND (id > $1 OR $1 IS NULL)
  AND NOT EXISTS (${BACKLOG}) ORDER BY id LIMIT $2`
const SET_UNKNOWN = `UPDATE payments
  SET status = 'unknown', started = attempt, started_at = coalesce(started_at, now())
  WHERE status = 'unpaid' AND id = $1 AND attempt = $2`

/** Reads and writes payments. schema.sql has the tables and the two functions. */
@Injectable()
export class PaymentStore implements OnModuleInit {
  constructor(private readonly db: DataSource) {}

  async onModuleInit(): Promise<void> {
    await this.db.query(SCHEMA).catch((error: Error) => {
      throw new Error(
        `DATABASE_URL must name a database that has schema.sql loaded: ${error.message}`,
      )
    })
  }

  /** Returns up to `size` unpaid payments after an ID. */
  nextPage(after: Attempt['id'] | undefined, size: number): Promise<Attempt[]> {
    return this.db.query<Attempt[]>(NEXT_PAGE, [after ?? null, size])
  }

  /** Returns `false` if the attempt is no longer unpaid. */
  async setUnknown({ id, attempt }: Attempt): Promise<boolean> {
    // In a transaction, the update cannot commit after this call has timed out.
    return this.db.transaction(async (db) => {
      await db.query("SET LOCAL lock_timeout = '3s'")
      const [, count] = await db.query<[unknown, number]>(SET_UNKNOWN, [id, attempt])
      return count > 0
    })
  }

  /** Returns the payment, unless it is no longer unpaid. Throws if it is unknown. */
  async startAttempt({ id, attempt }: Attempt): Promise<Payment | undefined> {
    const sql = 'SELECT * FROM start_attempt($1, $2)'
    const [due] = await this.db.query<[Payment?]>(sql, [id, attempt])
    if (due === undefined && (await this.db.manager.existsBy(Payment, { id, status: 'unknown' })))
      throw new UnrecoverableError(
        `${nameOf({ id, attempt })} has an unknown result. Run resolve.py`,
      )
    return due
  }

  /** Records a result, unless it is already recorded. */
  async recordResult({ id, attempt, amount, status }: Result): Promise<void> {
    const sql = 'SELECT record_result($1, $2, $3, $4) AS unexpected'
    const [row] = await this.db.query<{ unexpected: boolean }[]>(sql, [id, attempt, amount, status])
    if (row.unexpected) Logger.error(`${nameOf({ id, attempt })} was charged unexpectedly`)
  }
}
