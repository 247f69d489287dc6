/**
 * Decides whether a job has succeeded: a function that returns normally is done, unless it could have seen the loss of
 * its lock. The rule also applies if `close()` has interrupted the job. It does not apply to a schedule's firing.
 */

import { runToCompletion, type ResultOptions } from './deferred-results.js'
import type { Guard } from './guard.js'
import { asJob, enclosingWorkCouldHaveSeenLoss } from './loss-knowledge.js'

/**
 * @internal Works like {@link runToCompletion} for a job. Afterwards, a loss that the job could not have seen counts as
 * a late loss, which does not fail the job. The caller checks `guard` for any other loss.
 *
 * With `isStep`, the job has no queue, and may stop because of the guard of the work that contains it.
 */
export async function completeJob<T>(
  guard: Guard | null,
  work: () => T | PromiseLike<T>,
  { isStep = false, ...options }: ResultOptions & { readonly isStep?: boolean },
): Promise<T> {
  const result = await asJob(guard?.knowledge, () =>
    runToCompletion(guard, work, { ...options, isJob: true }),
  )
  if (guard === null) return result
  // A closing client rejects some run-once steps of a job before it interrupts that job.
  if (guard.knowledge.hasRejectedCall && !guard.isEnded && guard.client.isClosing) guard.interrupt()
  const guards = guard.second === undefined ? [guard] : [guard, guard.second]
  const open = guards.filter(({ isEnded }) => !isEnded)
  const lost = open.filter(({ engineLoss }) => engineLoss !== null)
  const isClosing = lost.some(({ client }) => client.isClosing)
  const couldHaveSeen = (): boolean =>
    guards.some(({ knowledge }) => knowledge.couldHaveSeen(isClosing)) ||
    (isStep && enclosingWorkCouldHaveSeenLoss())
  if (lost.length === 0 || !couldHaveSeen()) for (const one of open) one.markSucceeded()
  return result
}
