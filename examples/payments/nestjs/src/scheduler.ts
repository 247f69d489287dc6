import { setTimeout as sleep } from 'node:timers/promises'

import { InjectQueue } from '@nestjs/bullmq'
import { Injectable } from '@nestjs/common'
import { Queue } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, type Once } from 'quorlock'
import { type Locked, addLocked } from 'quorlock/bullmq'

import { emit } from './emit.js'
import type { PaymentJob } from './job.js'
import type { OrderRequest } from './orders.controller.js'
import { settings } from './settings.js'

/** How long the lock servers remember a completed payment. It must exceed the time for which clients retry. */
const RETENTION_MS = 3_600_000

/**
 * Queues each payment as a job that carries a run-once lock. Further requests for the same payment
 * are duplicates while the job is queued or running, and after it has completed.
 */
@Injectable()
export class Scheduler {
  #dispatched = 0

  constructor(
    private readonly locks: Client,
    @InjectQueue(settings.queueName) private readonly queue: Queue<Locked<PaymentJob>>,
    private readonly streams: Redis,
  ) {}

  /** Schedules a payment. Returns false if the payment is already queued, running or done. */
  async schedule(order: OrderRequest): Promise<boolean> {
    const number = this.#dispatched++
    const job: PaymentJob = {
      order: order.id,
      customer: order.customer,
      amountCents: order.amountCents,
      providerMs: 30 + (number % 7) * 15,
      drill: order.drill ?? '',
    }
    // Half of the jobs go through BullMQ to NestJS, half through a stream to Python and C.
    const delay = order.delayMs ?? 0
    const byStream =
      ['crash', 'kill', 'freeze'].includes(job.drill) ||
      (job.drill === '' && delay === 0 && number % 2 === 1)
    if (!settings.locks) {
      await this.#dispatchUnlocked(job, byStream, delay)
      return true
    }
    const lock = this.locks.once(`payment:${order.id}`, RETENTION_MS)
    const isNew = byStream
      ? await this.#dispatchByStream(job, lock)
      : await this.#dispatchByQueue(job, lock, delay)
    if (!isNew) emit('duplicate', order.id)
    return isNew
  }

  async #dispatchByQueue(job: PaymentJob, lock: Once, delay: number): Promise<boolean> {
    const options = { ttlMs: settings.ticketTtlMs, job: { delay } }
    const added = await addLocked(this.queue, lock, 'pay', job, options)
    if (added === null) return false
    // Inject a duplicate delivery: send the same job and ticket through the stream too.
    if (job.drill === 'twice') await this.#addToStream(job, added.data.quorlock.ticket ?? '')
    return true
  }

  async #dispatchByStream(job: PaymentJob, lock: Once): Promise<boolean> {
    const sent = await lock.publish({ ttlMs: settings.ticketTtlMs }, (ticket) =>
      this.#addToStream(job, ticket.encode()),
    )
    return sent !== null
  }

  async #dispatchUnlocked(job: PaymentJob, byStream: boolean, delay: number): Promise<void> {
    const unlocked = { ...job, quorlock: { resource: '', ticket: null } }
    if (!byStream) await this.queue.add('pay', unlocked, { delay })
    if (byStream || job.drill === 'twice') await this.#addToStream(job, '')
  }

  async #addToStream(job: PaymentJob, ticket: string): Promise<void> {
    if (job.drill === 'crash' && settings.isFirstPublisher) {
      // At this point, the demo kills the publisher. It has the lock, but has not sent the job.
      emit('publisher_awaiting_fault', job.order)
      await sleep(60_000)
    }
    const fields = {
      order: job.order,
      customer: job.customer,
      amount_cents: job.amountCents,
      ticket,
      provider_ms: job.providerMs,
      drill: job.drill,
    }
    await this.streams.xadd(settings.stream, '*', ...Object.entries(fields).flat())
  }
}
