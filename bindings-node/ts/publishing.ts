/** Defines the options of the `publish` methods, and prepares them for the engine. */

import type { NativeTicketOptions } from '../native/index.js'
import { runUnstarted } from './deferred/unstarted.js'
import type { Guard } from './guard.js'
import * as input from './input.js'
import type { Mutex } from './mutex.js'
import type { Once } from './once.js'
import type { AcquireOptions } from './options.js'
import type { Ticket } from './ticket.js'

/** Options of the ticket that `publish` creates. */
export interface TicketOptions {
  /**
   * How long the job keeps its lock while it waits for a worker, in milliseconds, from 10 ms to 24 h. Default: ten
   * minutes. A value below the lock's TTL is raised to that TTL.
   *
   * The default doubles each time a ticket expires in the queue. See the client's `ticketTtlMaxMs`.
   */
  readonly ttlMs?: number | undefined
  /** How long the queue delays the job, in milliseconds. It is added to `ttlMs`, up to a total of 24 h. Default: 0. */
  readonly delayMs?: number | undefined
}

/** Options of a `publish` call that also acquires the lock. */
export interface PublishingOptions<Options = AcquireOptions> extends TicketOptions {
  /**
   * The options for acquiring the lock. `waitMs` limits only the wait for another publisher that is still sending, and for
   * a plain mutex with the name of a run-once job.
   */
  readonly acquire?: Options | undefined
}

/**
 * A function that puts a job with `ticket.encode()` into a queue. It must finish only when the queue has the job.
 *
 * If it returns an RxJS Observable that does not come from a Subject, `publish` subscribes and waits until the Observable
 * completes. A returned generator, async function or lazy iterator has sent nothing, so `publish` throws
 * `InvalidArgumentError`.
 */
export type Send<T> = (ticket: Ticket) => T | PromiseLike<T>

/** One job of {@link Client.publishMany}. */
export interface PublishJob<D> {
  /** The run-once lock or the mutex that the job carries to its worker. */
  readonly lock: Mutex | Once
  /** The value that is passed to `send`. */
  readonly data: D
}

/** A {@link Send} function for {@link Client.publishMany}. It also receives the `data` of the job. */
export type SendMany<D, T> = (ticket: Ticket, data: D) => T | PromiseLike<T>

/**
 * The outcome of one job of a bulk call. `name` is the name of the job's lock, or `null` if the job has no valid lock.
 *
 * - `published`: the job was sent. `value` is the result of sending it.
 * - `held`: the job was not sent, because a job with this lock is queued or running.
 * - `done`: the job was not sent, because its run-once lock is done.
 * - `failed`: `error` has the reason. Publish the job again later. This status appears only in `PublishError.results`.
 */
export type PublishResult<T> =
  | {
      readonly name: string
      readonly status: 'published'
      readonly value: T
      readonly error: undefined
    }
  | {
      readonly name: string
      readonly status: 'held' | 'done'
      readonly value: undefined
      readonly error: undefined
    }
  | {
      readonly name: string | null
      readonly status: 'failed'
      readonly value: undefined
      readonly error: unknown
    }

/** @internal Thrown by a send whose queue ignored the job as a duplicate, so that the lock is released. */
export class AlreadyQueuedError extends Error {}

/** @internal Calls `send`, and resolves with its result when the job has been sent. */
export async function sendJob<T>(send: Send<T>, ticket: Ticket): Promise<T> {
  const advice = 'so the job may not have been sent. Run it inside the function'
  return runUnstarted('publish.send', await send(ticket), advice, true)
}

/** @internal Sends the `ticket` that `guard` has offered, and then calls `confirm`. Releases the lock if `send` fails. */
export async function handOver<T>(
  guard: Guard,
  ticket: Ticket,
  send: Send<T>,
  confirm: () => Promise<void>,
): Promise<T> {
  let result: T
  try {
    result = await sendJob(send, ticket)
  } catch (error) {
    guard.isLent = false
    await guard[Symbol.asyncDispose]().catch(() => undefined)
    throw error
  }
  try {
    await confirm()
  } catch (error) {
    // The job exists. An error would make the caller publish it again.
    guard.client.warnOfUnconfirmedTicket(guard.resource, error)
  }
  return result
}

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
