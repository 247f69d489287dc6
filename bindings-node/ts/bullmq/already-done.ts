/** Completes jobs whose work is already done, according to the job's ticket or to the database. */

import type { Job } from 'bullmq'

import { AlreadyDoneError } from '../errors.js'
import { logToJob } from './log.js'

/** Returns the result for a job that an earlier delivery has completed, and records the skip in the job's log. */
export function earlierResult<T, R>(job: Job<T, R>): R | undefined {
  logToJob(job, 'skipped, because an earlier delivery has already completed this job')
  return storedResult(job)
}

/** Calls `work`. If it throws `AlreadyDoneError`, logs the skip and returns normally, so that the job completes. */
export async function skipIfDone<T, R>(
  job: Job<T, R>,
  work: () => Promise<R>,
): Promise<R | undefined> {
  try {
    return await work()
  } catch (error) {
    if (!(error instanceof AlreadyDoneError)) throw error
    logToJob(job, `skipped, because the job's work is already done: ${error.message}`)
    return storedResult(job)
  }
}

function storedResult<T, R>(job: Job<T, R>): R | undefined {
  // A sandboxed job has no `isCompleted`, and its `returnvalue` is still a JSON string.
  const isInProcess = (job as Partial<Job>).isCompleted !== undefined
  return isInProcess ? (job.returnvalue ?? undefined) : undefined
}
