/**
 * Tracks the locked calls of one client, so that a shutdown can wait for them.
 *
 * A shutdown waits up to `shutdownMs` for running calls. It then closes the client, which releases every lock and
 * aborts its signal. Calls that are still running a second later are rejected, so that they cannot block the process
 * from exiting.
 */

import { setTimeout as later } from 'node:timers/promises'
import { inspect } from 'node:util'

import type { Client } from '../client.js'
import { LeaseLostError } from '../errors.js'
import type { Guard } from '../guard.js'

/** The default of `shutdownMs`. */
export const SHUTDOWN_MS = 5_000
/** How long a call may keep running after its signal was aborted, before its promise is rejected. */
const GRACE_MS = 1_000
/** The timeout for closing the client, which releases the remaining locks. */
const CLOSE_MS = 1_000
/** The polling interval while a shutdown waits for results, such as streams, that still hold a lock. */
const POLL_MS = 10
/** The maximum delay that `setTimeout` supports. */
const TIMER_MS_MAX = 2 ** 31 - 1

/** A call that runs under a lock, or waits for one. */
interface Call {
  /** The name of the call's lock, or `null` for a job that runs without one. */
  readonly resource: string | null
  /** Rejects the caller's promise, even if the work is still running. */
  reject?: (error: Error) => void
}

/** The running calls of one client, and the state of its shutdown. */
export class Shutdown {
  limitMs = Infinity
  /** Called after `limitMs` has elapsed and the client has closed. */
  onExpired: (() => void) | undefined
  readonly #client: Client
  readonly #calls = new Set<Call>()
  /** Guards of calls that have returned unfinished work, such as a stream. */
  readonly #deferredGuards = new Set<Guard>()
  readonly #started = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #closed: Promise<unknown> | undefined
  #onIdle: (() => void) | undefined

  constructor(client: Client) {
    this.#client = client
  }

  /** A signal that is aborted when the shutdown begins. */
  get signal(): AbortSignal {
    return this.#started.signal
  }

  /** Runs `work`, and makes a shutdown wait for it. */
  run<T>(resource: string | null, work: () => Promise<T>): Promise<T> {
    const call: Call = { resource }
    // Pass `resolve` and `reject` directly, and attach no other handler. V8 then continues async stack traces through
    // this promise, which deadlock detection relies on.
    return new Promise<T>((resolve, reject) => {
      call.reject = reject
      this.#track(call, work).then(resolve, reject)
    })
  }

  /** Makes a shutdown wait until `guard` is no longer held. */
  trackGuard(guard: Guard): void {
    for (const one of this.#deferredGuards) if (!one.isHeld) this.#deferredGuards.delete(one)
    if (guard.isHeld) this.#deferredGuards.add(guard)
  }

  /** Starts the shutdown timer. Later calls do nothing. */
  begin(): void {
    if (this.signal.aborted) return
    this.#started.abort()
    if (this.limitMs <= TIMER_MS_MAX) this.#after(this.limitMs, () => void this.#expire())
  }

  /** Waits for running calls until the timer expires, and then closes the client. */
  async end(): Promise<void> {
    this.begin()
    // This includes calls that are still waiting for their lock.
    while (this.#calls.size > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve
      })
    }
    // The timer bounds this loop: closing the client releases every guard.
    while ([...this.#deferredGuards].some((guard) => guard.isHeld)) await later(POLL_MS)
    clearTimeout(this.#timer)
    await this.#close()
  }

  async #track<T>(call: Call, work: () => Promise<T>): Promise<T> {
    this.#calls.add(call)
    try {
      return await work()
    } finally {
      this.#finish(call)
    }
  }

  #finish(call: Call): void {
    this.#calls.delete(call)
    if (this.#calls.size === 0) this.#onIdle?.()
  }

  /** Handles the timeout: closes the client, which releases every lock and aborts its signal. */
  async #expire(): Promise<void> {
    await this.#close()
    this.onExpired?.()
    // A request or job whose work ignores the signal would block the shutdown.
    if (this.#calls.size > 0) {
      this.#after(GRACE_MS, () => {
        this.#rejectRunning()
      })
    }
  }

  #rejectRunning(): void {
    for (const call of this.#calls) {
      const { resource } = call
      const work = resource === null ? 'the work' : `the work on ${inspect(resource)}`
      const message = `the application shut down, and ${work} did not finish within shutdownMs (${this.limitMs} ms)`
      const details = { code: 'QUORLOCK_LEASE_LOST', loss: 'closed', resource } as const
      call.reject?.(new LeaseLostError(message, details))
      this.#finish(call)
    }
  }

  #close(): Promise<unknown> {
    return (this.#closed ??= this.#client.close(CLOSE_MS).catch(() => false))
  }

  #after(ms: number, callback: () => void): void {
    this.#timer = setTimeout(callback, ms)
  }
}

const shutdowns = new WeakMap<Client, Shutdown>()

/** Returns the shutdown tracker of `client`, and creates it on first use. */
export function shutdownOf(client: Client): Shutdown {
  const existing = shutdowns.get(client)
  if (existing !== undefined) return existing
  const created = new Shutdown(client)
  shutdowns.set(client, created)
  return created
}
