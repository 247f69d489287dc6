import type { Client } from '../client.js'
import { invalid } from '../errors.js'
import type { Guard } from '../guard.js'
import type { AcquireOptions, Lock } from '../lock.js'
import type { Mode } from '../reports.js'

/** How much later than it is due a job may come and still find its lock, where its publisher named no time. */
export const LATE_MS = 10_000

/** The longest a ticket can be good for. */
export const TICKET_MS_MAX = 86_400_000

/** What a locked job carries beside its own data. */
export interface JobLock {
  /** The resource that the job locks. */
  readonly resource: string
  /**
   * The ticket of the held lock, a secret. `null` once the lock was given back without the work
   * being done: whoever takes the job then has to lock afresh.
   */
  readonly ticket: string | null
  /** Tells whether a job in the queue is this one: a worker may have changed its ticket already. */
  readonly publication?: string
  /** The queue of the job that the lock is for; `null` where it is known to be for another job than this. */
  readonly queue?: string | null
  /** The id of that job, once a worker has it. */
  readonly id?: string
  /** How long the job may wait for a worker from when it is due, as its publisher said. */
  readonly ttlMs?: number
  /** Set where the ticket is of a try that failed: its work is certainly not done. */
  readonly failed?: boolean
  /** Set if the processor's `key` returned `resource` for this job. The lock then follows changes of the data. */
  readonly keyed?: boolean
  /** The names of a multi-resource lock. */
  readonly resources?: readonly string[]
  /** How a read/write lock was held. */
  readonly mode?: Mode
  /** How many permits of a semaphore it is. */
  readonly permits?: number
}

/** What a lock is that is no mutex: enough to take it afresh. */
export type LockKind = Pick<JobLock, 'resources' | 'mode' | 'permits'>

/** A job's data with its lock. */
export type Locked<T> = T & { readonly quorlock: JobLock }

/** True for the data of a job that was published with its lock. */
export function isLocked(data: unknown): data is Locked<object> {
  return typeof data === 'object' && data !== null && 'quorlock' in data
}

/** `data` with another ticket; `failed` where it is left for the next try. */
export function withTicket<T>(data: Locked<T>, ticket: string | null, failed = false): Locked<T> {
  const { failed: _, ...lock } = data.quorlock
  return { ...data, quorlock: { ...lock, ticket, ...(failed ? { failed } : {}) } }
}

/** What kind of lock `guard` holds. */
export function kindOf({ resources, mode, slots }: Guard): LockKind {
  if (slots.length > 0) return { permits: slots.length }
  if (mode !== null) return { mode }
  return resources.length > 1 ? { resources } : {}
}

/** The lock of a job, to be taken afresh. */
export function freshLock(
  client: Client,
  { resource, resources, mode, permits }: JobLock,
): Lock<AcquireOptions> {
  if (permits !== undefined) {
    throw invalid('job.data.quorlock', 'is of a semaphore, which the job alone cannot lock afresh')
  }
  if (mode !== undefined) return client.rwlock(resource)[mode]()
  return resources === undefined ? client.mutex(resource) : client.multi(resources)
}
