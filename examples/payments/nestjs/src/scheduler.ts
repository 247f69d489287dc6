import { setTimeout as sleep } from 'node:timers/promises'

import { InjectQueue } from '@nestjs/bullmq'
import { Injectable, type OnApplicationBootstrap, type OnModuleDestroy } from '@nestjs/common'
import { Queue } from 'bullmq'
import { Redis } from 'ioredis'
import { Client, PublishError, type PublishResult } from 'quorlock'
import { type Locked, addLockedBulk } from 'quorlock/bullmq'

import { emit } from './emit.js'
import type { PaymentJob } from './job.js'
import { Ledger } from './ledger.js'
import { settings } from './settings.js'

/** How long the lock servers remember a completed payment. It must exceed any wait in a queue. */
const RETENTION_MS = 3_600_000
const INTERVAL_MS = 250

/** Returns the results of a bulk call even if some jobs have failed. The next pass retries those jobs. */
async function resultsOf<T>(call: Promise<PublishResult<T>[]>): Promise<PublishResult<T>[]> {
  try {
    return await call
  } catch (error) {
    if (!(error instanceof PublishError)) throw error
    console.error(error.message)
    return (error as PublishError<T>).results
  }
}

/**
 * Publishes every unpaid payment in every pass, as a job that carries a run-once lock. The bulk calls
 * skip a payment whose job is queued, running or done.
 */
@Injectable()
export class Scheduler implements OnApplicationBootstrap, OnModuleDestroy {
  #done = new Set<string | null>()
  #isStopping = false
  #running = Promise.resolve()

  constructor(
    private readonly locks: Client,
    private readonly ledger: Ledger,
    @InjectQueue(settings.queueName) private readonly queue: Queue<Locked<PaymentJob>>,
    private readonly streams: Redis,
  ) {}

  onApplicationBootstrap(): void {
    this.#running = this.#run()
  }

  async onModuleDestroy(): Promise<void> {
    this.#isStopping = true
    await this.#running
  }

  async #run(): Promise<void> {
    while (!this.#isStopping) {
      await (settings.locks ? this.#publish() : this.#publishUnlocked()).catch(console.error)
      await sleep(INTERVAL_MS)
    }
  }

  async #publish(): Promise<void> {
    const rows = (await this.ledger.unpaid()).map(({ attempt, job }) => ({
      lock: this.locks.once(`payment:${job.order}:${attempt}`, RETENTION_MS),
      data: job,
    }))
    // The demo has two queues, so it needs two bulk calls.
    const forStream = rows.filter(({ data }) => data.byStream)
    const forQueue = rows
      .filter(({ data }) => !data.byStream)
      .map((row) => ({ ...row, name: 'pay', opts: { delay: row.data.delayMs } }))
    const options = { ttlMs: settings.ticketTtlMs }
    const [queued, streamed] = await Promise.all([
      resultsOf(addLockedBulk(this.queue, forQueue, options)),
      resultsOf(
        this.locks.publishMany(forStream, options, (ticket, job) =>
          this.#addToStream(job, ticket.encode()),
        ),
      ),
    ])
    for (const { value: job } of queued) {
      // Inject a duplicate delivery: send the same job and ticket through the stream too.
      if (job?.data.drill === 'twice')
        await this.#addToStream(job.data, job.data.quorlock.ticket ?? '')
    }
    const doneBefore = this.#done
    this.#done = new Set()
    for (const { name, status } of [...queued, ...streamed]) {
      if (status === 'held' || status === 'done') emit('duplicate')
      if (status !== 'done') continue
      // A job can finish between the query and the bulk call, so one report is not an error.
      if (doneBefore.has(name)) console.error(name, 'is done, but still unpaid')
      this.#done.add(name)
    }
  }

  async #publishUnlocked(): Promise<void> {
    for (const { job } of await this.ledger.unpaid()) {
      const unlocked = { ...job, quorlock: { resource: '', ticket: null } }
      if (!job.byStream) await this.queue.add('pay', unlocked, { delay: job.delayMs })
      if (job.byStream || job.drill === 'twice') await this.#addToStream(job, '')
    }
  }

  async #addToStream(job: PaymentJob, ticket: string): Promise<void> {
    // The ledger counts the sends of this payment, so that only one publisher is killed.
    if (job.drill === 'crash' && (await this.ledger.begin(`send:${job.order}`, 0)).begun === 1) {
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
