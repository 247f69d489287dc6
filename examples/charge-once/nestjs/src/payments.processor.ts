import { OnWorkerEvent, Processor } from '@nestjs/bullmq'
import { Logger } from '@nestjs/common'
import type { Job } from 'bullmq'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { nameOf } from './names.js'
import type { Attempt } from './payment.entity.js'
import { PaymentStore } from './payment.store.js'
import { Provider } from './provider.js'
import { logError } from './settings.js'

/** Charges one attempt at a payment, and records the result. */
@Processor('payments', { concurrency: 10 })
export class PaymentsProcessor extends LockedWorkerHost<Attempt, void> {
  constructor(
    private readonly store: PaymentStore,
    private readonly provider: Provider,
  ) {
    super(undefined, { whenUnlocked: 'fail' })
  }

  async work({ data: { id, attempt } }: Job<Attempt>): Promise<void> {
    const due = await this.store.startAttempt({ id, attempt })
    if (due === undefined) return
    const status = await this.provider.charge(due, nameOf({ id, attempt }))
    await this.store.recordResult({ id, attempt, amount: due.amount, status })
  }

  @OnWorkerEvent('error')
  logError(error: Error): void {
    logError(error)
  }

  @OnWorkerEvent('failed')
  logFailure(job: Job<Attempt> | undefined, error: Error): void {
    Logger.error(`payment ${job?.data.id} failed: ${error}`)
  }
}
