import { InjectQueue } from '@nestjs/bullmq'
import { Injectable, Logger } from '@nestjs/common'
import { Interval } from '@nestjs/schedule'
import { Queue } from 'bullmq'
import { Client, PublishError } from 'quorlock'
import { addLockedBulk, type Locked } from 'quorlock/bullmq'
import { Scheduled } from 'quorlock/nestjs'
import { nameOf } from './names.js'
import type { Attempt } from './payment.entity.js'
import { PaymentStore } from './payment.store.js'

const PAGE = 1000
const WEEK_MS = 7 * 24 * 60 * 60 * 1000

/** Publishes a job for each unpaid payment, one page at a time. */
@Injectable()
export class BillingService {
  private after: Attempt['id'] | undefined
  private polls = 0

  constructor(
    private readonly locks: Client,
    private readonly store: PaymentStore,
    @InjectQueue('payments') private readonly queue: Queue<Locked<Attempt>>,
  ) {}

  /** Each tick runs on one replica. It publishes at most five pages, so that a shutdown is quick. */
  @Interval(1_000)
  @Scheduled({ key: 'billing', overlap: 'skip' })
  async publishUnpaid(): Promise<void> {
    for (let pages = 0; pages < 5 && (await this.hasRoom()); pages++) {
      this.after = await this.publishPage(this.after)
      if (this.after === undefined) return
    }
  }

  /** Returns whether less than one page of jobs is waiting. Delayed retries are not counted. */
  private async hasRoom(): Promise<boolean> {
    const isFull = (await this.queue.getJobCountByTypes('waiting', 'prioritized')) >= PAGE
    this.polls = isFull ? this.polls + 1 : 0
    if (isFull && this.polls % 300 === 0)
      Logger.warn('the payment queue has been full for 5 minutes')
    return !isFull
  }

  /** Publishes the unpaid payments after an ID. Returns the last ID, unless this was the last page. */
  private async publishPage(after: Attempt['id'] | undefined): Promise<Attempt['id'] | undefined> {
    const rows = await this.store.nextPage(after, PAGE)
    const jobs = rows.map(({ id, attempt }) => {
      const lock = this.locks.once(nameOf({ id, attempt }), WEEK_MS)
      return { lock, name: 'charge', data: { id, attempt } }
    })
    // The call skips queued, running and completed jobs. The next pass retries the failed jobs.
    const results = await addLockedBulk(this.queue, jobs).catch((error: unknown) => {
      if (!(error instanceof PublishError)) throw error
      Logger.error(error.message)
      return error.results
    })
    // An unpaid row would be charged again once Redis and the provider have forgotten its name.
    for (const [index, { name, status }] of results.entries())
      if (status === 'done' && (await this.store.setUnknown(rows[index])))
        Logger.error(`${name} is done, but still unpaid. Run resolve.py`)
    return rows.length === PAGE ? rows[PAGE - 1].id : undefined
  }
}
