/** Remembers the latest jobs that this process published to one queue. Every operation takes constant time. */

import type { Client } from '../client.js'
import type { Ticket } from '../ticket.js'

/** The maximum number of jobs remembered per queue. */
const JOBS_MAX = 10_000

/** A job that this process published. */
export interface PublishedJob {
  readonly id: string
  readonly client: Client
  readonly ticket: Ticket
  /** The value of `job.data.quorlock.publication`. */
  readonly publication: string
  /** True if the job has a record in the queue's Redis. Only such a job can be found by its lock's name. */
  readonly isRecorded?: boolean
}

/** A job stays after its ticket has expired, because a retry can outlast the first ticket. */
export class RecentJobs {
  /** The order of eviction. Reading the first key of a `Map` would scan the entries that were deleted before it. */
  readonly #ring: PublishedJob[] = []
  #next = 0
  readonly #byId = new Map<string, PublishedJob>()
  /** BullMQ reuses IDs after a flush, so a job can be in this index alone. */
  readonly #byName = new Map<string, PublishedJob>()

  add(job: PublishedJob): void {
    const oldest = this.#ring[this.#next]
    if (oldest !== undefined) this.delete(oldest)
    this.#ring[this.#next] = job
    this.#next = (this.#next + 1) % JOBS_MAX
    this.#byId.set(job.id, job)
    if (job.isRecorded === true) this.#byName.set(job.ticket.resource, job)
  }

  withId(id: string): PublishedJob | undefined {
    return this.#byId.get(id)
  }

  withLock(name: string): PublishedJob | undefined {
    return this.#byName.get(name)
  }

  delete(job: PublishedJob): void {
    if (this.withId(job.id) === job) this.#byId.delete(job.id)
    if (this.withLock(job.ticket.resource) === job) this.#byName.delete(job.ticket.resource)
  }
}
