/** Returns a job to its queue with a delay while its lock is unavailable. */

import { DelayedError, type Job } from 'bullmq'

import { warn } from './log.js'

const FIRST_DELAY_MS = 50
const MAX_DELAY_MS = 1_000

/**
 * Returns how many milliseconds a job that is not parked waits before it retries its lock. An explicit `busyMs` is used as
 * is. The default doubles with each retry and varies by 50% in both directions, so that jobs do not return together.
 *
 * @param waits how many times this delivery has already waited inside its worker
 */
export function retryDelayMs(job: Job, busyMs: number | undefined, waits = 0): number {
  if (busyMs !== undefined) return busyMs
  // BullMQ counts a requeued delivery as started, but not as made.
  const { attemptsStarted = 1, attemptsMade = 0 } = job as Partial<Job>
  const retries = Math.max(attemptsStarted - attemptsMade - 1, 0) + waits
  const meanMs = Math.min(FIRST_DELAY_MS * 2 ** retries, MAX_DELAY_MS)
  return Math.round(meanMs * (0.5 + Math.random()))
}

/** Returns false for a mock job that has no queue to return to. */
export function canRequeue(job: Partial<Job>): boolean {
  return job.moveToDelayed !== undefined
}

/**
 * Moves the job to the delayed set and ends this delivery without consuming an attempt. If the broker rejects the move
 * twice, the job stays active, and BullMQ's stalled check requeues it. Any other error would fail the job.
 */
export async function requeue(
  job: Job,
  token: string | undefined,
  delayMs: number,
): Promise<never> {
  const move = async (): Promise<void> => job.moveToDelayed(Date.now() + delayMs, token)
  try {
    await move().catch(move)
  } catch (error) {
    const problem = `could not requeue a job of the queue ${JSON.stringify(job.queueName)}`
    const message = `${problem}, so the job waits for BullMQ's stalled check: ${String(error)}`
    warn(requeue, 'QUORLOCK_JOBS_PUT_OFF', message)
  }
  throw new DelayedError()
}
