import { InjectQueue } from '@nestjs/bullmq'
import { Injectable } from '@nestjs/common'
import { Queue } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, type Guard } from 'quorlock'
import { type Locked, addWithGuard } from 'quorlock/bullmq'

import type { PaymentJob } from './job.js'
import type { OrderRequest } from './orders.controller.js'
import { settings } from './settings.js'

/**
 * Acquires a payment's lock and queues a job that carries the lock's ticket. While the lock is
 * held, further requests for the same payment are treated as duplicates.
 */
@Injectable()
export class Scheduler {
  #dispatched = 0

  constructor(
    private readonly locks: Client,
    @InjectQueue(settings.queueName) private readonly queue: Queue<Locked<PaymentJob>>,
    private readonly streams: Redis,
  ) {}

  /** Schedules a payment. Returns false if the payment is already scheduled or running. */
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
      ['kill', 'freeze'].includes(job.drill) ||
      (job.drill === '' && delay === 0 && number % 2 === 1)
    if (!settings.locks) {
      await this.#dispatchUnlocked(job, byStream, delay)
      return true
    }
    const guard = await this.locks.mutex(`payment:${order.id}`).tryAcquire()
    if (guard === null) return false
    if (byStream) await this.#dispatchByStream(job, guard)
    else await this.#dispatchByQueue(job, guard, delay)
    return true
  }

  async #dispatchByQueue(job: PaymentJob, guard: Guard, delay: number): Promise<void> {
    const options = { ttlMs: settings.ticketTtlMs, job: { delay } }
    const added = await addWithGuard(this.queue, guard, 'pay', job, options)
    // Inject a duplicate delivery: send the same job and ticket through the stream too.
    if (job.drill === 'twice') await this.#addToStream(job, added?.data.quorlock.ticket ?? '')
  }

  async #dispatchByStream(job: PaymentJob, guard: Guard): Promise<void> {
    try {
      const ticket = await guard.detach({ ttlMs: settings.ticketTtlMs })
      try {
        await this.#addToStream(job, ticket.encode())
      } catch (error) {
        // Abandon the lock so that the client can retry immediately. Do not mark the job as
        // completed, because it may have reached the stream despite the error.
        const back = await this.locks.adopt(ticket)
        back.abandon()
        throw error
      }
    } finally {
      // The guard still holds the lock only if `detach` failed.
      if (guard.isHeld) await guard.release()
    }
  }

  async #dispatchUnlocked(job: PaymentJob, byStream: boolean, delay: number): Promise<void> {
    const unlocked = { ...job, quorlock: { resource: '', ticket: null } }
    if (!byStream) await this.queue.add('pay', unlocked, { delay })
    if (byStream || job.drill === 'twice') await this.#addToStream(job, '')
  }

  async #addToStream(job: PaymentJob, ticket: string): Promise<void> {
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
