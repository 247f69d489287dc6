/** Implements `Guard.keepUntil()`. Each promise gets another guard of the lock, which ends when the promise settles. */

import { repeatsNameOf } from './done-ids.js'
import { invalid } from './errors.js'
import type { Guard } from './guard.js'
import type { Shared } from './open-guards.js'

/** @internal The promises that one guard has received. */
export class KeptWork {
  readonly #guard: Guard
  readonly #shared: Shared
  /** The pending and the rejected promises. Each resolves with the error if its work failed. */
  readonly #outcomes = new Set<Promise<Error | undefined>>()

  constructor(guard: Guard, shared: Shared) {
    this.#guard = guard
    this.#shared = shared
  }

  /** True if a promise is pending or has rejected. */
  get isUnfinished(): boolean {
    return this.#outcomes.size > 0
  }

  /** Keeps `inner` until `promise` settles. */
  add(promise: PromiseLike<unknown>, inner: Guard): void {
    inner.beginWork()
    this.#shared.keptGuards++
    const outcome = Promise.resolve(promise)
      .then(
        () => undefined,
        (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
      )
      .then(async (error) => {
        const shared = this.#shared
        shared.keptGuards--
        if (error !== undefined && !repeatsNameOf(error, inner)) shared.keptError ??= error
        const hasFailed = shared.keptError !== undefined && (shared.hasTicket ?? shared.isRunOnce)
        // The last guard of a lock decides whether its work counts as done.
        const isUndone = this.#guard.isAbandoned || shared.isUndone === true || hasFailed === true
        if (error === undefined && !isUndone) await inner.finish().catch(() => undefined)
        else inner.abandon()
        if (error === undefined) this.#outcomes.delete(outcome)
        return error
      })
    this.#outcomes.add(outcome)
  }

  /** Waits for all promises, including those that are added meanwhile, and returns their errors. */
  async errors(): Promise<Error[]> {
    const errors: Error[] = []
    for (const outcome of this.#outcomes) {
      const error = await outcome
      if (error !== undefined) errors.push(error)
    }
    return errors
  }
}

/** @internal Returns true if only the guards of `keepUntil` outlive `guard`, and stops them from recording the job. */
export function leaveUndone(guard: Guard, shared: Shared): boolean {
  const { guards, keptGuards } = shared
  if (guard.isEnded || keptGuards === 0 || guards > keptGuards + 1) return false
  return (shared.isUndone = true)
}

/** Fails the release of a run-once job without an outcome. The engine cannot, because kept work still has a guard. */
export function rejectRelease(): never {
  throw invalid(
    'release',
    'does not say whether the run-once job has succeeded, so the job was not recorded as done and can run again. ' +
      'Call complete after a success, and abandon after a failure',
  )
}
