/** Returns a job to its queue with a delay while its lock is unavailable. */

import { DelayedError, type Job } from 'bullmq'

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

/** Moves the job to the delayed set and ends this delivery without consuming an attempt. */
export async function requeue(
  job: Job,
  token: string | undefined,
  delayMs: number,
): Promise<never> {
  await job.moveToDelayed(Date.now() + delayMs, token)
  throw new DelayedError()
}
