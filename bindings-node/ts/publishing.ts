/** Defines the options of the `publish` methods, and prepares them for the engine. */

import type { NativeTicketOptions } from '../native/index.js'
import * as input from './input.js'
import type { AcquireOptions } from './options.js'
import type { Ticket } from './ticket.js'

/** Options of the ticket that `publish` creates. */
export interface TicketOptions {
  /**
   * How long the job keeps its lock while it waits for a worker, in milliseconds, from 10 ms to 24 h. Default: the
   * lock's TTL, or ten minutes for a run-once lock. A value below the lock's TTL is raised to that TTL.
   *
   * In `Once.publish`, the default doubles each time a ticket expires in the queue. See the client's `ticketTtlMaxMs`.
   */
  readonly ttlMs?: number | undefined
  /** How long the queue delays the job, in milliseconds. It is added to `ttlMs`, up to a total of 24 h. Default: 0. */
  readonly delayMs?: number | undefined
}

/** Options of a `publish` call that also acquires the lock. */
export interface PublishingOptions<Options = AcquireOptions> extends TicketOptions {
  /** The options for acquiring the lock. `waitMs` limits only the wait for another publisher that is still sending. */
  readonly acquire?: Options | undefined
}

/** A function that puts a job with `ticket.encode()` into a queue. It must finish only when the queue has the job. */
export type Send<T> = (ticket: Ticket) => T | PromiseLike<T>

const TICKET_OPTIONS: ReadonlySet<string> = new Set(['ttlMs', 'delayMs'])
const ACQUIRING_OPTIONS: ReadonlySet<string> = new Set([...TICKET_OPTIONS, 'acquire'])

/** @internal Checks the options of a `publish` call. `acquires` is true if the call also acquires the lock. */
export function ticketTerms(
  options: TicketOptions | undefined,
  acquires: boolean,
): NativeTicketOptions {
  const given = input.options('publish', options, acquires ? ACQUIRING_OPTIONS : TICKET_OPTIONS)
  return {
    ttlMs: input.optionalNumber('publish.ttl_ms', given.ttlMs),
    delayMs: input.optionalNumber('publish.delay_ms', given.delayMs),
  }
}
