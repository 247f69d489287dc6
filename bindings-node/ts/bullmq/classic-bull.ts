/** Recognizes the jobs of classic Bull (the package `bull`), whose API the processor cannot use. */

import { invalid } from '../errors.js'
import { warnOnce } from '../warnings.js'

const ADVICE =
  'With Bull or @nestjs/bull, run the job with client.handle(job.data.quorlock.ticket, work) instead'

/** Returns the error with which a job fails if Bull calls the processor. */
export function classicBullError(): Error {
  return invalid(
    'job',
    `is from classic Bull, but lockedProcessor() and LockedWorkerHost support only BullMQ. ${ADVICE}`,
  )
}

/** Warns that a processor for BullMQ is used with Bull. */
export function warnOfClassicBull(): void {
  warnOnce(
    'QUORLOCK_CLASSIC_BULL',
    'lockedProcessor() and LockedWorkerHost support only BullMQ. On a classic Bull queue, they cannot retry or ' +
      `requeue a job correctly. ${ADVICE}`,
  )
}

/** Returns true for a job of Bull. BullMQ has no `takeLock`, and has renamed `update` to `updateData`. */
export function isClassicJob(job: object): boolean {
  return 'takeLock' in job && !('updateData' in job)
}
