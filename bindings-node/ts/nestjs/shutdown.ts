/**
 * Tracks the locked calls of one client, so that a shutdown can wait for them.
 *
 * A shutdown waits up to `shutdownMs` for running calls. It then aborts every signal and rejects new calls, but each
 * lock is renewed until its work ends or the process exits. Calls that are still running a second later are rejected,
 * so that they cannot block the process from exiting. The client closes after the last work has ended.
 *
 * Functions that the application passes directly to `using` or `run` also keep their locks. Such a function may run
 * until its signal is aborted, so a shutdown aborts the signal first, and then waits for one second at most.
 */

import { setTimeout as later } from 'node:timers/promises'
import { inspect } from 'node:util'

import type { Client } from '../client.js'
import { LeaseLostError } from '../errors.js'
import type { Guard } from '../guard.js'
import { waitUntilFreed } from '../loss-signal.js'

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
  guard?: Guard
  /** Called when the work ends. */
  onEnd?: () => void
}

type Work<T> = (track: (guard: Guard) => void) => Promise<T>

/** The running calls of one client, and the state of its shutdown. */
export class Shutdown {
  limitMs = Infinity
  /** Called after `limitMs` has elapsed. */
  onExpired: (() => void) | undefined
  readonly #client: Client
  readonly #calls = new Set<Call>()
  /** Rejected calls whose work still runs. This reference prevents garbage collection from releasing their locks. */
  readonly #overdue = new Set<Call>()
  /** Guards whose lock outlives their call, for example because it returned a stream. */
  readonly #guards = new Set<Guard>()
  /** The guards of all locked functions, including direct calls of `using` and `run`. Some may be released. */
  #working: WeakRef<Guard>[] = []
  /** The length of `#working` above which released guards are removed. */
  #pruneAbove = 0
  readonly #started = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #closed: Promise<unknown> | undefined
  #onIdle: (() => void) | undefined

  constructor(client: Client) {
    this.#client = client
    client.onWork = (guard) => {
      if (this.#working.push(new WeakRef(guard)) > this.#pruneAbove) this.#pruneWorking()
    }
  }

  /** A signal that is aborted when the shutdown begins. */
  get signal(): AbortSignal {
    return this.#started.signal
  }

  /** Runs `work`, and makes a shutdown wait for it. `work` passes its guard to `track` as soon as it has one. */
  run<T>(resource: string | null, work: Work<T>): Promise<T> {
    const call: Call = { resource }
    // Pass `resolve` and `reject` directly, and attach no other handler. V8 then continues async stack traces through
    // this promise, which deadlock detection relies on.
    return new Promise<T>((resolve, reject) => {
      call.reject = reject
      this.#track(call, work).then(resolve, reject)
    })
  }

  /** Starts the shutdown timer. Later calls do nothing. */
  begin(): void {
    if (this.signal.aborted) return
    this.#started.abort()
    if (this.limitMs <= TIMER_MS_MAX)
      this.#after(this.limitMs, () => {
        this.#expire()
      })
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
    // The timer bounds this loop: after it has expired, no guard is held.
    while ([...this.#guards].some((guard) => guard.isHeld)) await later(POLL_MS)
    clearTimeout(this.#timer)
    const direct = this.#pruneWorking().filter((guard) => !this.#guards.has(guard))
    const inUse = [...this.#guards, ...direct].filter((guard) => guard.msToDeadline > 0)
    if (inUse.length === 0) {
      await this.#close()
      return
    }
    // Closing now would free the locks of work that is still running.
    this.#client.interrupt()
    const closed = Promise.all(inUse.map(waitUntilFreed)).then(() => this.#close())
    if (direct.length === 0) return
    await new Promise<void>((resolve) => {
      this.#after(GRACE_MS, resolve)
      void closed.finally(resolve)
    })
    clearTimeout(this.#timer)
  }

  /** Removes the guards whose lock is free from `#working`, and returns the remaining guards. */
  #pruneWorking(): Guard[] {
    this.#working = this.#working.filter((guard) => (guard.deref()?.msToDeadline ?? 0) > 0)
    this.#pruneAbove = 2 * this.#working.length
    return this.#working.flatMap((guard) => guard.deref() ?? [])
  }

  async #track<T>(call: Call, work: Work<T>): Promise<T> {
    this.#calls.add(call)
    try {
      return await work((guard) => {
        call.guard = guard
      })
    } finally {
      call.onEnd?.()
      this.#overdue.delete(call)
      this.#finish(call)
    }
  }

  #finish(call: Call): void {
    for (const guard of this.#guards) if (guard.msToDeadline === 0) this.#guards.delete(guard)
    if (call.guard !== undefined && call.guard.msToDeadline > 0) this.#guards.add(call.guard)
    this.#calls.delete(call)
    if (this.#calls.size === 0) this.#onIdle?.()
  }

  /** Handles the timeout: aborts every signal, and cancels the calls that wait for a lock. */
  #expire(): void {
    this.#client.interrupt()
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
      // A job's processor releases its guard as soon as the call is rejected.
      call.guard?.retainUntil(new Promise<void>((resolve) => (call.onEnd = resolve)))
      this.#overdue.add(call)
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
