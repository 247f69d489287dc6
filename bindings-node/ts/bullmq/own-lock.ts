import type { Job, JobsOptions } from 'bullmq'

import { InvalidArgumentError } from '../errors.js'
import { saveData } from './delivery.js'
import { isLocked, type JobLock, type Locked } from './locked-data.js'

/**
 * Which job a lock is for. People copy `job.data` into other jobs, and the lock goes with it: there it must not count,
 * or the work of one of the two would be taken for done.
 */

/** BullMQ keeps options that it does not know with their job, and a copy of the data does not have them. */
interface MarkedOptions extends JobsOptions {
  /** The `publication` of the job's lock. */
  readonly quorlock?: string
}

/** The options of a job that is published with its lock. */
export function markedOptions(options: JobsOptions | undefined, publication: string): JobsOptions {
  const marked: MarkedOptions = { ...options, quorlock: publication }
  return marked
}

function markOf({ opts }: Partial<Job>): string | undefined {
  const marked: MarkedOptions | undefined = opts
  return marked?.quorlock
}

/** True for a job that was published with its lock, and whose data has none any more. */
export function lostLock(job: Partial<Job>): boolean {
  return !isLocked(job.data) && markOf(job) !== undefined
}

/** True where the lock in the job's data is known to be of another job. */
export function isCopied(job: Partial<Job>): boolean {
  if (!isLocked(job.data)) return false
  const { quorlock } = job.data as { readonly quorlock: JobLock | null }
  const { queue, id, publication } = quorlock ?? ({} as Partial<JobLock>)
  // Published by an earlier release, or told by something that is no job of BullMQ.
  if (queue === undefined || job.queueName === undefined) return false
  if (queue !== job.queueName) return true
  return id === undefined ? markOf(job) !== publication : id !== job.id
}

/**
 * Has the lock in the data of `job` name that job, so that a copy is known even where it takes the options along. It is
 * stored with whatever the data is stored for next.
 */
export function bind(job: Job): void {
  const { data, queueName: queue, id } = job as Job<unknown>
  if (!isLocked(data) || id === undefined) return
  job.data = { ...data, quorlock: { ...data.quorlock, queue, id } }
}

/** Remembers, over all tries to come, that the lock in the job's data is of another job. */
export async function disown<T>(job: Job<Locked<T>>): Promise<void> {
  await saveData(job, { ...job.data, quorlock: { ...job.data.quorlock, queue: null } })
}

/** True for the first delivery of a job: whoever has used up its ticket did so for another job. */
export function isFirstDelivery(job: Job): boolean {
  const { attemptsStarted, attemptsMade, stalledCounter = 0 } = job as Partial<Job>
  return attemptsStarted === 1 && attemptsMade === 0 && stalledCounter === 0
}

/** Why a job that needs a lock has none, and what to do about it. */
export function noLock(job: Job): InvalidArgumentError {
  const field = 'job.data.quorlock'
  let why = 'is missing: publish the job with addLocked(), or set whenUnlocked'
  if (isCopied(job)) {
    why =
      'was copied from another job, whose lock it is: leave it out of the data, as in ' +
      '"const { quorlock, ...data } = job.data", and publish with addLocked() or set whenUnlocked'
  } else if (lostLock(job)) {
    why =
      'is missing, but the job has the options of one that was published with it: where job.updateData() has replaced ' +
      'the data, spread the old one, as in "job.updateData({ ...job.data, paid: true })"'
  }
  return new InvalidArgumentError(`${field}: ${why}`, { code: 'QUORLOCK_INVALID_ARGUMENT', field })
}
