import { Injectable, Logger, type OnModuleInit } from '@nestjs/common'
import { DataSource, MoreThan, type EntityManager } from 'typeorm'
import { Payment, type Attempt, type Result } from './payment.entity.js'

const SCHEMA = `SELECT 'start_attempt'::regproc, 'record_result'::regproc
  FROM payments, ledger, quorlock_fences, quorlock_done LIMIT 0`

/** Reads and writes payments. schema.sql has the tables and the two functions. */
@Injectable()
export class PaymentStore implements OnModuleInit {
  constructor(readonly db: DataSource) {}

  async onModuleInit(): Promise<void> {
    await this.db.query(SCHEMA).catch((error: Error) => {
      throw new Error(
        `DATABASE_URL must name a database that has schema.sql loaded: ${error.message}`,
      )
    })
  }

  unpaidAfter(after: number | undefined, take: number): Promise<Attempt[]> {
    const where = { status: 'unpaid', ...(after !== undefined && { id: MoreThan(after) }) }
    const select = { id: true, attempt: true }
    return this.db.manager.find(Payment, { select, where, order: { id: 'ASC' }, take })
  }

  isUnpaid({ id, attempt }: Attempt): Promise<boolean> {
    return this.db.manager.existsBy(Payment, { id, attempt, status: 'unpaid' })
  }

  /** Returns the payment, unless it is no longer unpaid or the attempt's deadline has passed. */
  async startAttempt({ id, attempt }: Attempt): Promise<Payment | undefined> {
    return (await this.db.query<Payment[]>('SELECT * FROM start_attempt($1, $2)', [id, attempt]))[0]
  }

  /** Records a result, unless it is already recorded. */
  async recordResult(result: Result, tx: EntityManager = this.db.manager): Promise<void> {
    const { id, attempt, amount, status } = result
    const sql = 'SELECT record_result($1, $2, $3, $4) AS unexpected'
    const [row] = await tx.query<{ unexpected: boolean }[]>(sql, [id, attempt, amount, status])
    if (row.unexpected) Logger.error(`payment:${id}:${attempt} was charged unexpectedly`)
  }
}
