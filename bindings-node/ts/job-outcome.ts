/**
 * Decides whether a job has succeeded: a function that returns normally is done, unless it could have seen the loss of
 * its lock. The rule also applies if `close()` has interrupted the job. It does not apply to a schedule's firing.
 */

import { runToCompletion, type ResultOptions } from './deferred-results.js'
import type { Guard } from './guard.js'
import { asJob } from './loss-knowledge.js'

/**
 * @internal Works like {@link runToCompletion} for a job. Afterwards, a loss that the job could not have seen counts as
 * a late loss, which does not fail the job. The caller checks `guard` for any other loss.
 */
export async function completeJob<T>(
  guard: Guard | null,
  work: () => T | PromiseLike<T>,
  options: ResultOptions,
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
  if (lost.length === 0 || !guards.some(({ knowledge }) => knowledge.couldHaveSeen(isClosing)))
    for (const one of open) one.markSucceeded()
  return result
}
