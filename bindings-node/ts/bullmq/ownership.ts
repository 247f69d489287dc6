/**
 * Detects a lock that was copied from another job.
 *
 * Applications often copy `job.data` into a new job, which also copies the ticket. The first job to finish would spend
 * that ticket, and the second job would be skipped as complete. To prevent this, the lock records its owner: first as a
 * publication id that is also stored in the job's options, and later as the job's id.
 */

import type { Job, JobsOptions } from 'bullmq'

import { InvalidArgumentError } from '../errors.js'
import { saveData } from './delivery.js'
import { isLocked, withLock, type JobLock, type Locked } from './locked-data.js'
import { findTicket, FORMAT_ADVICE } from './misplaced-ticket.js'

/** Job options with the publication id. BullMQ stores unknown options, and copying `job.data` does not copy them. */
interface MarkedOptions extends JobsOptions {
  /** The same value as `job.data.quorlock.publication`. */
  readonly quorlock?: string
}

/** Returns `options` with the publication id added. */
export function markedOptions(options: JobsOptions | undefined, publication: string): JobsOptions {
  const marked: MarkedOptions = { ...options, quorlock: publication }
  return marked
}

/** Returns the publication id in the job's options. */
export function markOf({ opts }: Partial<Job>): string | undefined {
  const marked: MarkedOptions | undefined = opts
  return marked?.quorlock
}

/** Returns true if the job was published with a lock, but its data no longer contains one. */
export function isLockDropped(job: Partial<Job>): boolean {
  return !isLocked(job.data) && markOf(job) !== undefined
}

/** Returns true if the lock in `data` is known to belong to a job other than `job`. */
export function isCopied(job: Partial<Job>, data: unknown = job.data): boolean {
  if (!isLocked(data)) return false
  const { quorlock } = data as { readonly quorlock: JobLock | null }
  const { queue, id, publication } = quorlock ?? ({} as Partial<JobLock>)
  // The owner is unknown: an older version published the job, or this is not a real BullMQ job.
  if (queue === undefined || job.queueName === undefined) return false
  if (queue !== job.queueName) return true
  return id === undefined ? markOf(job) !== publication : id !== job.id
}

/**
 * Records the job's queue and id in its lock, so that a copy is detected even if it includes the options. The change is
 * stored with the next update of the data.
 */
export function recordOwner(job: Job): void {
  const { data, queueName: queue, id } = job as Job<unknown>
  if (!isLocked(data) || id === undefined) return
  job.data = withLock(data, { ...data.quorlock, queue, id })
}

/** Stores in the job's data that its lock belongs to another job, so that later attempts ignore it too. */
export async function markAsCopied<T>(job: Job<Locked<T>>): Promise<void> {
  await saveData(job, withLock(job.data, { ...job.data.quorlock, queue: null }))
}

/** Returns true on a job's first delivery. If its ticket is already spent at that point, another job spent it. */
export function isFirstDelivery(job: Job): boolean {
  const { attemptsStarted, attemptsMade, stalledCounter = 0 } = job as Partial<Job>
  return attemptsStarted === 1 && attemptsMade === 0 && stalledCounter === 0
}

/** Returns the error for a job that needs a lock but has none. */
export function missingLockError(job: Job): InvalidArgumentError {
  const field = 'job.data.quorlock'
  const misplaced = findTicket(job.data)
  let reason =
    'is missing. Publish the job with addLocked(). To accept jobs from queue.add(), set key on the processor or change whenUnlocked'
  if (isCopied(job)) {
    reason =
      'was copied from another job, which owns the lock. Remove the field with ' +
      '"const { quorlock, ...data } = job.data". Then publish with addLocked() or set whenUnlocked'
  } else if (isLockDropped(job)) {
    reason =
      'is missing, although the job was published with a lock. If you call job.updateData(), ' +
      'keep the existing fields: "job.updateData({ ...job.data, paid: true })"'
  } else if (isLocked(job.data)) {
    reason = `has an invalid format. ${FORMAT_ADVICE}`
  } else if (misplaced !== undefined) {
    reason = `is missing, and the processor does not read the ticket in ${misplaced}. ${FORMAT_ADVICE}`
  }
  return new InvalidArgumentError(`${field}: ${reason}`, {
    code: 'QUORLOCK_INVALID_ARGUMENT',
    field,
  })
}
