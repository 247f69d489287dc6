/**
 * Tracks the locked calls of one client, so that a shutdown can wait for them.
 *
 * By default, NestJS decides how long requests and jobs may run, and locks stay available until the last hook. Only
 * work that may be waiting for the client to close has a limit: {@link SHUTDOWN_MS} or {@link LONG_MS}. With
 * `shutdownMs`, the whole client is interrupted after that time, and rejects new calls.
 *
 * Interrupted work is not recorded as completed, but its lock is renewed until the work ends or the process exits. A
 * call that is still running a second later is rejected, so that it cannot block the shutdown. The client closes after
 * the last work has ended.
 *
 * The last hook does not wait for functions that the application passes directly to `using` or `run`. It interrupts
 * them, and then waits for one second at most.
 */

import { setTimeout as later } from 'node:timers/promises'
import { inspect } from 'node:util'

import { cancelWait, waitsOf } from '../bridge.js'
import type { Client } from '../client.js'
import { electionsEnded, type Election } from '../election.js'
import { ClientClosedError, LeaseLostError } from '../errors.js'
import { guardsWithSignalOf, type Guard } from '../guard.js'
import { waitUntilFreed } from '../loss-signal.js'
import { isForwarded, onSignalUse } from '../signal-use.js'

/** The default limit for elections, for schedule standbys, and for methods that use their signal. */
const SHUTDOWN_MS = 5_000
/** The default limit for queue jobs that use their signal, for work that polls its lock, and for other waits. */
const LONG_MS = 30_000
const ADVICE =
  '. The application is shutting down. To give work more time, set shutdownMs in QuorlockModule.forRoot().'
/** How long a call may keep running after its signal was aborted, before its promise is rejected. */
const GRACE_MS = 1_000
/** The timeout for closing the client, which releases the remaining locks. */
const CLOSE_MS = 1_000
/** The polling interval during a shutdown. */
const POLL_MS = 10
/** The maximum delay that `setTimeout` supports. */
const TIMER_MS_MAX = 2 ** 31 - 1

/** A call that runs under a lock, or waits for one. */
interface Call {
  /** The name of the call's lock, or `null` for a job that runs without one. */
  readonly resource: string | null
  /** Returns true if a timer starts this call. NestJS does not wait for such calls. */
  readonly isScheduled: (() => boolean) | undefined
  /** The value of `performance.now()` when the call started, or 0 if it started before the shutdown. */
  readonly startedMs: number
  /** Rejects the caller's promise, even if the work is still running. */
  reject?: (error: Error) => void
  guard?: Guard
  /** Called when the work ends. */
  onEnd?: () => void
}

type Work<T> = (track: (guard: Guard) => void) => Promise<T>

/** The running calls of one client, and the state of its shutdown. */
export class Shutdown {
  /** The value of `shutdownMs`. */
  limitMs: number | undefined
  /** Called after `limitMs`, or after {@link SHUTDOWN_MS} if there is no limit. */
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
  readonly #elections = new Set<WeakRef<Election>>()
  readonly #collected = new FinalizationRegistry<WeakRef<Election>>((one) =>
    this.#elections.delete(one),
  )
  /** When each guard's checks start to interrupt its work, as a value of `performance.now()`. */
  readonly #checkDeadlines = new WeakMap<Guard, number>()
  readonly #started = new AbortController()
  #startedMs = 0
  /** The timers of the shutdown, by the guard, call, wait or shutdown that each applies to. Fired timers stay in the map. */
  readonly #timers = new Map<object, NodeJS.Timeout>()
  #poller: NodeJS.Timeout | undefined
  /**
   * Interruptions that are due while scheduled methods delay the application's hooks. A hook may stop the work cleanly,
   * so they are postponed until a second after the hooks have started.
   */
  #postponed: (() => void)[] | undefined
  #closed: Promise<unknown> | undefined

  constructor(client: Client) {
    this.#client = client
    client.onWork = (guard) => {
      if (this.#working.push(new WeakRef(guard)) > this.#pruneAbove) this.#pruneWorking()
    }
    client.onElect = (election) => {
      const reference = new WeakRef(election)
      this.#elections.add(reference)
      this.#collected.register(election, reference)
    }
  }

  /** A signal that is aborted when the shutdown begins. */
  get signal(): AbortSignal {
    return this.#started.signal
  }

  /** Runs `work`, and makes a shutdown wait for it. `work` passes its guard to `track` as soon as it has one. */
  run<T>(resource: string | null, work: Work<T>, isScheduled?: () => boolean): Promise<T> {
    const startedMs = this.signal.aborted ? performance.now() : 0
    const call: Call = { resource, isScheduled, startedMs }
    // Pass `resolve` and `reject` directly, and attach no other handler. V8 then continues async stack traces through
    // this promise, which deadlock detection relies on.
    return new Promise<T>((resolve, reject) => {
      call.reject = reject
      this.#track(call, work).then(resolve, reject)
    })
  }

  /** Starts the shutdown, and waits until the running scheduled methods have ended or used their time. */
  async begin(): Promise<void> {
    if (this.signal.aborted) return
    this.#start()
    const scheduled = [...this.#calls].filter((call) => call.isScheduled?.())
    if (scheduled.length === 0) return
    const postponed: (() => void)[] = (this.#postponed = [])
    const isRunning = (): boolean => scheduled.some((call) => this.#calls.has(call))
    await waitWhile(isRunning, this.#startedMs + (this.limitMs ?? SHUTDOWN_MS))
    const overdue =
      this.limitMs === undefined ? [] : scheduled.filter((call) => this.#calls.has(call))
    for (const call of overdue) call.guard?.interrupt()
    await waitWhile(isRunning, performance.now() + GRACE_MS)
    for (const call of overdue) this.#reject(call)
    this.#after(postponed, GRACE_MS, () => {
      this.#postponed = undefined
      for (const interrupt of postponed) interrupt()
    })
  }

  /** Waits until the running calls have ended or used their time, and then closes the client. */
  async end(): Promise<void> {
    if (!this.signal.aborted) this.#start()
    // This includes calls that are still waiting for their lock.
    const isBusy = (): boolean => this.#calls.size > 0 || [...this.#guards].some(isHeld)
    await waitWhile(isBusy, this.#deadlineMs())
    const running = [...this.#calls].flatMap((call) => call.guard ?? [])
    const tracked = new Set([...this.#guards, ...running])
    const direct = this.#pruneWorking().filter((guard) => !tracked.has(guard))
    const inUse = [...tracked, ...direct].filter((guard) => guard.msToDeadline > 0)
    if (inUse.length === 0) {
      this.#clearTimers()
      await this.#close()
      return
    }
    // Closing now would free the locks of work that is still running.
    for (const guard of running) this.#finishInBackground(guard)
    this.#client.interrupt()
    void Promise.all(inUse.map(waitUntilFreed)).then(() => this.#close())
    const isStopping = (): boolean =>
      [...this.#calls].some((call) => call.guard?.loss === 'closed') ||
      direct.some((guard) => guard.msToDeadline > 0)
    await waitWhile(isStopping, performance.now() + GRACE_MS)
    this.#clearTimers()
    if (inUse.every((guard) => guard.msToDeadline === 0)) await this.#close()
  }

  #start(): void {
    this.#started.abort()
    this.#startedMs = performance.now()
    this.#client.shutdownAdvice = ADVICE
    this.#client.onCheck = this.#onCheck.bind(this)
    const { limitMs } = this
    if (limitMs === undefined) {
      this.#after(this, SHUTDOWN_MS, () => {
        this.onExpired?.()
        this.#whenHooksHaveStarted(this.#endElections.bind(this))
      })
      this.#poller = setInterval(() => {
        this.#startTimers()
      }, POLL_MS).unref()
      this.#startTimers()
    } else if (limitMs <= TIMER_MS_MAX) {
      this.#after(this, limitMs, () => {
        this.#whenHooksHaveStarted(this.#expire.bind(this))
      })
    }
  }

  /** Returns the time until which the last hook waits. With `shutdownMs`, rejecting the calls ends the wait. */
  #deadlineMs(): number {
    if (this.limitMs !== undefined) return Infinity
    const calls = [...this.#calls]
    const latestMs = calls.reduce((ms, call) => Math.max(ms, call.startedMs), this.#startedMs)
    // A hook may have just asked a call to stop.
    const graceMs = calls.every((call) => call.isScheduled?.()) ? 0 : GRACE_MS
    return Math.max(latestMs + SHUTDOWN_MS + GRACE_MS, performance.now() + graceMs)
  }

  #whenHooksHaveStarted(interrupt: () => void): void {
    if (this.#postponed === undefined) interrupt()
    else this.#postponed.push(interrupt)
  }

  #endElections(): void {
    this.#client.beforeElect = () => {
      throw electionsEnded()
    }
    for (const election of this.#elections)
      election
        .deref()
        ?.interrupt()
        .catch(() => undefined)
  }

  /** Interrupts work that keeps checking its lock, because it may run until the check fails. */
  #onCheck(guard: Guard): void {
    if (this.limitMs !== undefined || !isHeld(guard)) return
    const deadlineMs = this.#checkDeadlines.get(guard)
    if (deadlineMs === undefined) this.#checkDeadlines.set(guard, performance.now() + LONG_MS)
    else if (performance.now() >= deadlineMs) guard.interrupt()
  }

  /**
   * Lets a call finish after the application has closed, as it would without a lock. A call that checks its lock is
   * interrupted, because it may run until the check fails and would keep the process alive.
   */
  #finishInBackground(guard: Guard): void {
    guard.spare()
    onSignalUse(guard.signal, guard.interrupt.bind(guard))
    this.#checkDeadlines.set(guard, 0)
  }

  /** Starts the default time limits of new guards, of waiting calls and of interrupted calls. */
  #startTimers(): void {
    const guards = guardsWithSignalOf(this.#client)
    const waits = waitsOf(this.#client)
    const current = new Set<unknown>([
      this,
      this.#postponed,
      ...guards,
      ...this.#calls,
      ...waits.values(),
    ])
    for (const subject of this.#timers.keys()) if (!current.has(subject)) this.#cancel(subject)
    for (const guard of guards) {
      this.#after(guard, isForwarded(guard.signal) ? LONG_MS : SHUTDOWN_MS, () => {
        const interruptOnUse = (): void => {
          onSignalUse(guard.signal, guard.interrupt.bind(guard))
        }
        if ([...this.#calls].some((call) => call.guard === guard && call.isScheduled?.()))
          interruptOnUse()
        else this.#whenHooksHaveStarted(interruptOnUse)
      })
    }
    for (const call of this.#calls) {
      if (call.guard?.loss === 'closed') {
        this.#after(call, GRACE_MS, () => {
          this.#reject(call)
        })
      }
    }
    for (const [id, wait] of waits) {
      const { resource = null, isStandby } = wait
      const ms = isStandby === true ? SHUTDOWN_MS : LONG_MS
      this.#after(wait, ms, () => {
        const message = `the lock ${inspect(resource)} was not acquired within ${ms} ms${ADVICE}`
        cancelWait(id, () => new ClientClosedError(message, { code: 'QUORLOCK_CLOSED', resource }))
      })
    }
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
        if (!this.#calls.has(call)) {
          // The caller's promise was rejected during the wait, so the work must not start.
          guard.abandon()
          throw new ClientClosedError()
        }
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
  }

  /** Handles the end of `shutdownMs`: aborts every signal, and cancels the calls that wait for a lock. */
  #expire(): void {
    this.#client.interrupt()
    this.onExpired?.()
    if (this.#calls.size === 0) return
    // A request or job whose work ignores the signal would block the shutdown.
    this.#cancel(this)
    this.#after(this, GRACE_MS, () => {
      for (const call of this.#calls) this.#reject(call)
    })
  }

  /** Rejects a call whose work is still running. */
  #reject(call: Call): void {
    if (!this.#calls.has(call)) return
    const { resource } = call
    const work = resource === null ? 'the work' : `the work on ${inspect(resource)}`
    const problem =
      this.limitMs === undefined
        ? `did not stop within ${GRACE_MS} ms after it was interrupted. To give work more time, set shutdownMs`
        : `did not finish within shutdownMs (${this.limitMs} ms)`
    const message = `the application shut down, and ${work} ${problem}`
    const details = { code: 'QUORLOCK_LEASE_LOST', loss: 'closed', resource } as const
    // A job's processor releases its guard as soon as the call is rejected.
    call.guard?.retainUntil(new Promise<void>((resolve) => (call.onEnd = resolve)))
    this.#overdue.add(call)
    call.reject?.(new LeaseLostError(message, details))
    this.#finish(call)
  }

  #close(): Promise<unknown> {
    return (this.#closed ??= this.#client.close(CLOSE_MS).catch(() => false))
  }

  /** Starts a timer for `subject`, unless it already has one. */
  #after(subject: object, ms: number, callback: () => void): void {
    if (!this.#timers.has(subject)) this.#timers.set(subject, setTimeout(callback, ms))
  }

  #cancel(subject: object): void {
    clearTimeout(this.#timers.get(subject))
    this.#timers.delete(subject)
  }

  #clearTimers(): void {
    clearInterval(this.#poller)
    for (const subject of this.#timers.keys()) this.#cancel(subject)
  }
}

/** Returns true if `error`, or its cause, reports that a shutdown interrupted a call or cancelled its wait. */
export function isCausedByShutdown(error: unknown): boolean {
  return [error, (error as Error | undefined)?.cause].some(
    (one) =>
      one instanceof ClientClosedError || (one instanceof LeaseLostError && one.loss === 'closed'),
  )
}

/** Works like `guard.isHeld`, but does not count as a check by the work. */
function isHeld(guard: Guard): boolean {
  return guard.remainingMs > 0
}

/** Waits until `condition` is false, or until `performance.now()` reaches `deadlineMs`. */
async function waitWhile(condition: () => boolean, deadlineMs: number): Promise<void> {
  while (condition() && performance.now() < deadlineMs) await later(POLL_MS)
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
