/**
 * Releases the locks of jobs that are removed from a queue before they run.
 *
 * A queued job holds its lock through a ticket (a string with which any process can take over the lock). Without this
 * module, a removed job would block its resource until the ticket expires.
 */

import type { Job, QueueEvents } from 'bullmq'

import type { Client } from '../client.js'
import { LockContendedError, LockTimeoutError, NotHeldError } from '../errors.js'
import type { Ticket } from '../ticket.js'
import { checkMethods, checkClient } from './arguments.js'
import { isLocked, type JobLock } from './locked-data.js'
import { isCopied } from './ownership.js'

/**
 * Releases the lock of a published job that will not run. Call it from any process, for example before you drain a
 * queue. If the job runs anyway, it acquires its lock again.
 *
 * In the process that published the job, `job.remove()`, `queue.remove()` and `queue.clean()` release the lock
 * automatically. For jobs that other processes remove, see {@link giveBackRemoved}.
 *
 * ```ts
 * for (const job of await queue.getJobs(['wait', 'delayed', 'prioritized'])) await giveBack(client, job)
 * await queue.drain(true)
 * ```
 *
 * @returns `true` if the lock was released. `false` if the job has no lock, a worker has taken it over, the job is
 *   complete, or the lock has expired.
 * @throws {InvalidArgumentError} if the ticket in the job's data is malformed
 * @throws {QuorumUnavailableError | ClientClosedError}
 */
export async function giveBack(client: Client, job: { readonly data: unknown }): Promise<boolean> {
  checkClient(client)
  if (!isLocked(job.data) || isCopied(job)) return false
  const ticket = (job.data.quorlock as Partial<JobLock> | null)?.ticket ?? null
  return ticket !== null && releaseTicket(client, ticket)
}

/**
 * Releases a ticket's lock without marking its work as complete. Returns false if the ticket no longer holds the lock.
 */
export async function releaseTicket(client: Client, ticket: Ticket | string): Promise<boolean> {
  try {
    const guard = await client.adopt(ticket, { waitMs: 0, renew: false })
    await guard[Symbol.asyncDispose]()
    return true
  } catch (error) {
    const isTaken = error instanceof LockContendedError || error instanceof LockTimeoutError
    if (isTaken || error instanceof NotHeldError) return false
    throw error
  }
}

/** The part of a BullMQ queue that emits `removed` and `cleaned`. */
interface QueueEmitter {
  on(event: string, listener: (...args: never[]) => void): unknown
}

/** A job that this process published. */
interface Publication {
  readonly client: Client
  readonly ticket: string
  /** When the ticket expires, in milliseconds since the epoch. */
  readonly expiresAt: number
}

/** The maximum number of jobs tracked per queue. Removal is rare, so older jobs are left to expire. */
const PUBLICATIONS_MAX = 10_000

/** The jobs that this process published to one queue and that may still hold their locks, oldest first. */
class Publications {
  readonly #jobs = new Map<string, Publication>()

  add(id: string, client: Client, ticket: Ticket): void {
    const now = Date.now()
    for (const [oldestId, { expiresAt }] of this.#jobs) {
      if (expiresAt > now && this.#jobs.size < PUBLICATIONS_MAX) break
      this.#jobs.delete(oldestId)
    }
    this.#jobs.set(id, { client, ticket: ticket.encode(), expiresAt: now + ticket.ttlMs })
  }

  /** Releases the lock of a removed job. Prefers the ticket in `data`, because a failed attempt replaces the ticket. */
  readonly onRemoved = (id: string | undefined, data?: unknown): void => {
    const publication = this.#jobs.get(id ?? '')
    if (id === undefined || publication === undefined) return
    this.#jobs.delete(id)
    const ticket = isLocked(data) ? data.quorlock.ticket : publication.ticket
    // If the release fails, the lock expires with its ticket.
    if (ticket !== null) releaseTicket(publication.client, ticket).catch(() => undefined)
  }
}

/** The states of finished jobs, whose locks are already released. */
const FINISHED_STATES: ReadonlySet<string> = new Set(['completed', 'failed'])

const published = new WeakMap<object, Publications>()

function publicationsOf(queue: object): Publications {
  const existing = published.get(queue)
  if (existing !== undefined) return existing
  const created = new Publications()
  published.set(queue, created)
  if ('on' in queue) {
    const { onRemoved } = created
    // `job.remove()` emits the job, and `queue.remove()` emits its id.
    ;(queue as QueueEmitter).on('removed', (job: string | Pick<Job, 'id' | 'data'>) => {
      if (typeof job === 'string') onRemoved(job)
      else onRemoved(job.id, job.data)
    })
    ;(queue as QueueEmitter).on('cleaned', (ids: readonly string[], state: string) => {
      if (!FINISHED_STATES.has(state)) for (const id of ids) onRemoved(id)
    })
  }
  return created
}

/** Tracks a published job, so that its lock is released when `queue` reports that the job was removed. */
export function trackPublished(queue: object, id: string, client: Client, ticket: Ticket): void {
  publicationsOf(queue).add(id, client, ticket)
}

/**
 * Watches the jobs that this process publishes to `queue`, and releases a job's lock when any process removes the job.
 * For example, a user can remove a job in a dashboard. BullMQ also removes jobs when it removes their flow.
 *
 * ```ts
 * giveBackRemoved(queue, new QueueEvents(queue.name, { connection }))
 * ```
 *
 * @throws {InvalidArgumentError} if `queue` or `events` is not a BullMQ object of that type
 */
export function giveBackRemoved(queue: object, events: QueueEvents): void {
  checkMethods('queue', queue, ['add'], 'a BullMQ Queue')
  checkMethods('events', events, ['on'], 'a BullMQ QueueEvents')
  const { onRemoved } = publicationsOf(queue)
  events.on('removed', ({ jobId }) => {
    onRemoved(jobId)
  })
}
