/**
 * Distinguishes a repeat of a whole job from a repeat of one of its transactions.
 *
 * Only the name of a job's run-once lock identifies the whole job. After a repeat of any other `done` ID, the job may
 * have more work, so an uncaught `AlreadyDoneError` fails it.
 */

import { SharedMap } from './copies.js'
import { AlreadyDoneError } from './errors.js'
import type { Guard } from './guard.js'

/** The ID that each error of a fence reports as done. */
const repeatedIds = new SharedMap<AlreadyDoneError, string>('repeatedId')

/** Returns true if `error` is an `AlreadyDoneError` for the name of the run-once lock `guard`. */
export function repeatsNameOf(error: unknown, guard: Guard | null | undefined): boolean {
  if (!(error instanceof AlreadyDoneError)) return false
  return guard?.isOnce === true && guard.resource === repeatedIds.get(error)
}

/** Waits for the kept work of a job that turned out to be a duplicate. Throws if that work has failed. */
export async function endDuplicate(guard: Guard): Promise<void> {
  const error = (await guard.keptErrors()).find((one) => !repeatsNameOf(one, guard))
  if (error !== undefined) throw error
}

/** Records the repeated `id` of `error`. */
export function recordRepeat(error: AlreadyDoneError, id: string): void {
  repeatedIds.set(error, id)
}
