/**
 * Reports a repeated `done` ID that may have skipped work that was never done.
 *
 * A fence does not see commits, so it cannot tell a duplicate from a batch that was retried halfway. Neither therefore
 * fails its job. Python's `_done_ids.py` has the same rules.
 */

import type { AlreadyDoneError } from './errors.js'
import { describeMistake } from './names.js'

/** Returns the message to log if `error` has ended the job `name`. */
export function describeSkippedJob(name: string, error: AlreadyDoneError): string {
  return (
    `job ${JSON.stringify(name)} was skipped, because its work is already done. If the job has more work after that ` +
    `transaction, that work was skipped and is not retried. Catch AlreadyDoneError around each transaction: ${error.message}`
  )
}

/** Warns if the repeated `id` has a missing value, so that different jobs may share it. */
export function warnIfShared(id: string): void {
  const mistake = describeMistake(id)
  if (mistake === undefined) return
  process.emitWarning(
    `the done ID ${JSON.stringify(id)} is already recorded, but it contains ${mistake}. ` +
      "If different jobs share the ID, this job's work is lost.",
    { type: 'QuorlockWarning', code: 'QUORLOCK_FENCE' },
  )
}
