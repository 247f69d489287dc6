/**
 * Keeps a `done` ID from skipping work that was never done.
 *
 * An ID with a missing value is shared by unrelated jobs. An ID that a job passes before other IDs does not stand for
 * the whole job. Python's `_done_ids.py` has the same rules.
 */

import { AsyncLocalStorage } from 'node:async_hooks'

import { AlreadyDoneError, invalid } from './errors.js'
import { optionalString } from './input.js'
import { describeMistake } from './names.js'

/** A running job or firing. */
interface Job {
  /** The name of its queue or schedule, which is the same for every attempt. */
  readonly name: string
  /** The first ID that this attempt has recorded. */
  firstId: string | undefined
}

/** Matches an ID that has only a label before a missing value, such as `debit:undefined`, and so identifies nothing. */
const WITHOUT_VALUE =
  /^([^\d:/|#=]*[:/|#=(] ?|\p{L}+[^\p{L}\p{N}])?((undefined|null|NaN|Invalid Date|\[object \w+\])[^\p{L}\p{N}]*)+$/u

/** The engine rejects longer IDs, on which `WITHOUT_VALUE` could take quadratic time. */
const ID_LENGTH_MAX = 1024

const ADVICE = 'Catch AlreadyDoneError around each transaction'

/** The text to append to an error that has stopped a job with several IDs. */
export const BATCH_ADVICE = `. The job has several done IDs, so its remaining work was skipped. ${ADVICE}`

const jobs = new AsyncLocalStorage<Job>()

/** The errors that would leave later work undone if they ended their job. */
const batchStops = new WeakSet<object>()

/** Returns the job that the caller is part of. */
export function currentJob(): Job | undefined {
  return jobs.getStore()
}

/** Runs `work` as the job `name`. If an `AlreadyDoneError` ends the job, passes a warning to `warn`. */
export async function runAsJob<T>(
  name: string,
  work: () => T | PromiseLike<T>,
  warn: (message: string) => void,
): Promise<T> {
  try {
    return await jobs.run({ name, firstId: undefined }, work)
  } catch (error) {
    if (!(error instanceof AlreadyDoneError)) throw error
    const problem = completesJob(error)
      ? 'was skipped, because its work is already done. Any work after that transaction was skipped too'
      : 'fails, because it has several done IDs and stopped at a repeated one. Its remaining work was skipped'
    warn(`job ${JSON.stringify(name)} ${problem}. ${ADVICE}: ${error.message}`)
    throw error
  }
}

/** Returns true if a job that threw `error` counts as a success. */
export function completesJob(error: unknown): error is AlreadyDoneError {
  return error instanceof AlreadyDoneError && !batchStops.has(error)
}

/** Validates an optional job ID. Throws if it has a missing value, and nothing else that could identify a job. */
export function jobIdOf(field: string, value: unknown): string | undefined {
  const id = optionalString(field, value)
  if (id === undefined || id.length > ID_LENGTH_MAX || !WITHOUT_VALUE.test(id)) return id
  throw invalid(
    field,
    `is ${JSON.stringify(id)}. All jobs with a missing value would share this ID, and only the first would run. ` +
      'Check the value before you build the ID',
  )
}

/** Records whether `error` leaves work undone, and warns if `id` may be shared by different jobs. */
export function noteRepeat(error: AlreadyDoneError, id: string, stopsBatch: boolean): void {
  if (stopsBatch || currentJob()?.firstId !== undefined) batchStops.add(error)
  const mistake = describeMistake(id)
  if (mistake === undefined) return
  process.emitWarning(
    `the done ID ${JSON.stringify(id)} is already recorded, but it contains ${mistake}. ` +
      "If different jobs share the ID, this job's work is lost.",
    { type: 'QuorlockWarning', code: 'QUORLOCK_FENCE' },
  )
}
