import { OnWorkerEvent, Processor, WorkerHost } from '@nestjs/bullmq'
import { DelayedError, type Job } from 'bullmq'
import { Client, type Guard } from 'quorlock'
import type { Locked } from 'quorlock/bullmq'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'

import type { PaymentJob } from './job.js'
import { unavailable } from './lock-events.js'
import { Payments } from './payments.js'
import { settings } from './settings.js'
import { emit } from './emit.js'

const OPTIONS = { concurrency: 8, lockDuration: 3_000, stalledInterval: 1_000, maxStalledCount: 10 }

/**
 * Processes payments. Before `work` runs, the worker acquires one of the customer's permits and
 * adopts the job's lock. Both are released afterwards.
 *
 * BullMQ redelivers a job if its own job lock is not renewed in time. That happens after a crash,
 * but also when a blocked event loop is still running the job. Quorlock renews on a separate
 * thread, so the second delivery finds the payment locked and is delayed.
 */
@Processor(settings.queueName, OPTIONS)
export class PaymentsProcessor extends LockedWorkerHost<PaymentJob, string> {
  constructor(
    locks: Client,
    private readonly payments: Payments,
  ) {
    super(locks, {
      key: (job: Job<PaymentJob>) => `customer:${job.data.customer}`,
      limit: settings.limit,
      acquire: { ttlMs: settings.ttlMs },
    })
  }

  protected override async work(
    job: Job<Locked<PaymentJob>>,
    guard: Guard,
    signal: AbortSignal,
  ): Promise<string> {
    await this.payments.pay(job.data, guard, signal)
    return 'done'
  }

  /** Reports rejected deliveries to the demo. */
  override async process(
    job: Job<Locked<PaymentJob>>,
    token?: string,
    signal?: AbortSignal,
  ): Promise<string | undefined> {
    try {
      const done = await super.process(job, token, signal)
      if (done === undefined)
        emit('refused', job.data.order, { why: 'the job was already completed' })
      return done
    } catch (error) {
      if (error instanceof DelayedError && unavailable.has(job.data.order)) {
        emit('refused', job.data.order, { why: 'another worker holds the lock' })
        emit('retry', job.data.order)
      } else if (error instanceof DelayedError) {
        emit('limited', job.data.order)
      }
      throw error
    } finally {
      unavailable.delete(job.data.order)
    }
  }

  /** Logs worker errors, such as a job that was redelivered while the event loop was blocked. */
  @OnWorkerEvent('error')
  onError(error: Error): void {
    process.stderr.write(`${settings.worker}: ${error.message}\n`)
  }
}

/** The processor for the comparison run without locks. */
@Processor(settings.queueName, OPTIONS)
export class UnlockedProcessor extends WorkerHost {
  constructor(private readonly payments: Payments) {
    super()
  }

  override async process(job: Job<PaymentJob>): Promise<void> {
    await this.payments.pay(job.data, null)
  }

  @OnWorkerEvent('error')
  onError(error: Error): void {
    process.stderr.write(`${settings.worker}: ${error.message}\n`)
  }
}
