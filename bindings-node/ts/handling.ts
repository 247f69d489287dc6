/**
 * Runs and ends the job of `Client.handle`. The engine has decided that the job must run.
 *
 * The caller acknowledges its message if `handle` resolves. It therefore resolves only after all of the job's work has
 * succeeded, and does not reject for a release that fails afterwards.
 */

import { endDuplicate, repeatsNameOf } from './done-ids.js'
import { invalid } from './errors.js'
import type { Guard } from './guard.js'
import { completeJob } from './job-outcome.js'
import { hold, type InspectOptions, type Work } from './lock.js'
import type { EngineHandleOptions } from './option-types.js'
import type { AdoptOptions } from './options.js'
import { Ticket } from './ticket.js'

/** Options of {@link Client.handle}. */
export interface HandleOptions
  extends Omit<AdoptOptions, 'relock' | 'waitMs'>, EngineHandleOptions, InspectOptions {
  /**
   * The maximum time to wait for a held lock, in milliseconds. Default: 0. The call never waits for a worker that has
   * adopted the same ticket.
   */
  readonly waitMs?: number | undefined
}

/** @internal The name of the job's function in errors. */
export const WORK_FIELD = 'handle.work'

/** @internal Returns the decoded ticket of a message. */
export function deliveredTicket(ticket: Ticket | string | null | undefined): Ticket {
  if (ticket === undefined || ticket === null)
    throw invalid('ticket', 'is missing. The publisher must put ticket.encode() into the message')
  return ticket instanceof Ticket ? ticket : Ticket.decode(ticket)
}

/** @internal Calls `work`, and records the job as done if it succeeds. */
export function runJob<T>(guard: Guard, work: Work<T>, inspectResult = true): Promise<T | null> {
  guard.isJob = true
  const run = async (): Promise<T | null> => {
    try {
      const options = { field: WORK_FIELD, inspectResult, isStrict: true }
      return await completeJob(guard, () => work(guard, guard.signalFor(work)), options)
    } catch (error) {
      if (!repeatsNameOf(error, guard)) throw error
      await endDuplicate(guard)
      return null
    }
  }
  const lend = async (): Promise<T | null> => {
    guard.isLent = true
    try {
      const result = await run()
      guard.isLent = false
      return result
    } catch (error) {
      // Abandon in the same tick, before a part of the work that is still running can release the guard.
      guard.isLent = false
      await guard[Symbol.asyncDispose]()
      throw error
    }
  }
  return hold(guard, lend, { inspectResult: false, onLateLoss: () => undefined })
}
