/**
 * Tracks the locked calls of one client, so that a shutdown can wait for them.
 *
 * By default, NestJS decides how long requests and jobs may run, and locks stay available until the last hook. Only
 * work that may be waiting for the client to close has a limit: {@link SHUTDOWN_MS} or {@link LONG_MS}. With
 * `shutdownMs`, the whole client is interrupted after that time, and rejects new calls. The application's hooks get time
 * to stop work before it is interrupted, except for a scheduled method that uses its signal and has no hook.
 *
 * Interrupted work is not recorded as completed, but its lock is renewed until the work ends or the process exits. A
 * call that is still running a second later is rejected, so that it cannot block the shutdown. The client closes after
 * the last work has ended.
 *
 * The last hook does not wait for functions that the application passes directly to `using` or `run`. It interrupts
 * them, and then waits for one second at most. It also waits for unconfirmed records of finished jobs, but not beyond
 * `shutdownMs` or {@link BUSY_MS}.
 */

import { setTimeout as later } from 'node:timers/promises'
import { inspect } from 'node:util'

import { cancelWait, waitsOf } from '../bridge.js'
import type { Client } from '../client.js'
import { electionsEnded, type Interruptible } from '../election.js'
import { ClientClosedError, LeaseLostError } from '../errors.js'
import { excerpt } from '../excerpt.js'
import type { Guard } from '../guard.js'
import { identityOf } from '../identity.js'
import { waitUntilFreed } from '../loss-signal.js'
import { guardsWithSignalOf } from '../pinned-guards.js'
import { isJob, onSignalUse } from '../signal-use.js'
import { Acquisitions } from './acquisitions.js'
import type { Activity } from './activity.js'
import { PendingRecords } from './pending-records.js'

/** The default limit for elections, for schedule standbys, and for methods that use their signal. */
const SHUTDOWN_MS = 5_000
/** The default limit for work that keeps polling its lock or acquiring locks, and for other waits. */
const LONG_MS = 20_000
/** Replaces {@link LONG_MS} while requests or jobs run. It leaves time to exit within Kubernetes' grace period of 30 s. */
const BUSY_MS = 26_000
/** The least time for work that starts near or after {@link LONG_MS}, such as a hook that runs after a slow job. */
const LATE_MS = 2_000
const HOOKS = ['onModuleDestroy', 'beforeApplicationShutdown', 'onApplicationShutdown']
const ADVICE =
  '. The application is shutting down. To give work more time, set shutdownMs in QuorlockModule.forRoot().'
/** How long a call may keep running after its signal was aborted, before its promise is rejected. */
const GRACE_MS = 1_000
/** The timeout for closing the client, which releases the remaining locks. A pending record extends it. */
const CLOSE_MS = 1_000
/** The polling interval during a shutdown. */
const POLL_MS = 10
/** The maximum delay that `setTimeout` supports. */
const TIMER_MS_MAX = 2 ** 31 - 1

/** A call that runs under a lock, or waits for one. */
interface Call {
  /** The name of the call's lock, or `null` for a job that runs without one. */
  readonly resource: string | null
  /** Returns the method's provider if a timer starts this call. NestJS does not wait for such calls. */
  readonly scheduledOn: (() => object | undefined) | undefined
  /** The value of `performance.now()` when the call started, or 0 if it started before the shutdown. */
  readonly startedMs: number
  /** Rejects the caller's promise, even if the work is still running. */
  reject?: (error: Error) => void
  guard?: Guard
  /** Called when the work ends. */
  onEnd?: () => void
  /** Whether this is a scheduled method whose provider has `onModuleDestroy`. */
  hasHook?: boolean
  /** Whether such a method has used its signal during the shutdown, and so may run until it is aborted. */
  usesSignal?: boolean
}

type Work<T> = (track: (guard: Guard) => void) => Promise<T>

/** The running calls of one client, and the state of its shutdown. */
export class Shutdown {
  /** The value of `shutdownMs`. */
  limitMs: number | undefined
  /** Called after `limitMs`, or after {@link SHUTDOWN_MS} if there is no limit. */
  onExpired: (() => void) | undefined
  readonly #client: Client
  readonly #records: PendingRecords
  readonly #calls = new Set<Call>()
  /** The calls that were running when the shutdown began. */
  #initialCalls: Call[] = []
  /** Rejected calls whose work still runs. This reference prevents the garbage collection of their guards. */
  readonly #overdue = new Set<Call>()
  /** Guards whose lock outlives their call, for example because it returned a stream. */
  readonly #guards = new Set<Guard>()
  /** The guards of all locked functions, including direct calls of `using` and `run`. Some may be released. */
  #working: WeakRef<Guard>[] = []
  /** The length of `#working` above which released guards are removed. */
  #pruneAbove = 0
  readonly #elections = new Set<WeakRef<Interruptible>>()
  readonly #collected = new FinalizationRegistry<WeakRef<Interruptible>>((one) =>
    this.#elections.delete(one),
  )
  readonly #started = new AbortController()
  // All times are values of `performance.now()`.
  #startedMs = 0
  /** When the application's hooks started. */
  #hooksMs = Infinity
  /** When the shutdown first saw each wait, each guard with a signal, and each interrupted call. */
  readonly #seenMs = new WeakMap<object, number>()
  /** When the work of each guard first checked its lock during the shutdown. */
  readonly #checkedMs = new WeakMap<object, number>()
  /** The acquisitions since the last request or job ended. */
  #acquisitions: Acquisitions | undefined
  /** Guards that have reached their limit, and are interrupted as soon as their signal is used. */
  readonly #due = new WeakSet<Guard>()
  /** Guards whose call outlives the application. */
  readonly #background = new WeakSet<Guard>()
  #applicationActivity: () => Activity = () => 'idle'
  #timer: NodeJS.Timeout | undefined
  #poller: NodeJS.Timeout | undefined
  #closed: Promise<unknown> | undefined

  constructor(client: Client) {
    this.#client = client
    this.#records = new PendingRecords(client)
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
  run<T>(resource: string | null, work: Work<T>, scheduledOn?: Call['scheduledOn']): Promise<T> {
    const startedMs = this.signal.aborted ? performance.now() : 0
    const call: Call = { resource, scheduledOn, startedMs }
    // Pass `resolve` and `reject` directly, and attach no other handler. V8 then continues async stack traces through
    // this promise, which deadlock detection relies on.
    return new Promise<T>((resolve, reject) => {
      call.reject = reject
      this.#track(call, work).then(resolve, reject)
    })
  }

  /** Starts the shutdown, and gives the running scheduled methods time to end before the application's hooks. */
  async begin(activity: () => Activity): Promise<void> {
    this.#started.abort()
    this.#startedMs = performance.now()
    this.#applicationActivity = activity
    this.#client.shutdownAdvice = ADVICE
    if (this.limitMs === undefined) {
      this.#client.onCheck = this.#onCheck.bind(this)
      this.#client.acquireError = this.#acquireError.bind(this)
      this.#poller = setInterval(this.#poll.bind(this), POLL_MS)
      this.#poll()
    }
    this.#initialCalls = [...this.#calls]
    await Promise.all(this.#initialCalls.map(this.#delayHooks.bind(this)))
  }

  /** Resolves when `call` no longer delays the application's hooks. Only a scheduled method delays them. */
  async #delayHooks(call: Call): Promise<void> {
    const provider = call.scheduledOn?.()
    if (provider === undefined) return
    const { limitMs } = this
    const isRunning = (): boolean => this.#calls.has(call)
    const waitUntil = (ms: number): Promise<void> => waitWhile(isRunning, this.#startedMs + ms)
    const delayMs = hookDelayMs(limitMs)
    call.hasHook = limitMs !== undefined && 'onModuleDestroy' in provider
    if (call.hasHook && call.guard !== undefined)
      onSignalUse(call.guard, () => (call.usesSignal = true))
    // A hook may stop the method, but may also close a connection that the method needs, so it must not run early.
    if (limitMs === Infinity || HOOKS.some((hook) => hook in provider)) return waitUntil(delayMs)
    // The provider has no hook. If the method uses its signal, stop the method while all modules are still open.
    if (limitMs === undefined) {
      await waitUntil(SHUTDOWN_MS)
      const { guard } = call
      if (isRunning() && guard !== undefined) onSignalUse(guard, guard.interrupt.bind(guard))
      return waitUntil(delayMs)
    }
    const signal = { isUsed: false }
    if (call.guard !== undefined) onSignalUse(call.guard, () => (signal.isUsed = true))
    await waitUntil(delayMs)
    if (!signal.isUsed) return
    if (isRunning()) call.guard?.interrupt()
    await waitUntil(limitMs + GRACE_MS)
    if (isRunning()) this.#reject(call)
  }

  /** Starts the limits that leave the application's hooks time to stop the work. Call it after {@link begin}. */
  startHooks(): void {
    this.#hooksMs = performance.now()
    const { limitMs } = this
    if (limitMs === undefined) {
      this.#timer = setTimeout(() => {
        this.onExpired?.()
        this.#endElections()
      }, SHUTDOWN_MS)
    } else if (limitMs <= TIMER_MS_MAX) {
      const leftMs = this.#startedMs + limitMs - this.#hooksMs
      // If a scheduled method has consumed the limit, the hooks still need time to stop work and to use locks.
      const needsTime = (call: Call): boolean =>
        call.hasHook === true && !(call.usesSignal === true && this.#calls.has(call))
      const hookMs = this.#initialCalls.some(needsTime) ? limitMs - GRACE_MS : 0
      const ms = Math.max(leftMs, hookMs, Math.min(limitMs, GRACE_MS))
      this.#timer = setTimeout(this.#expire.bind(this), ms)
    }
  }

  /** Waits until the running calls have ended or used their time, and then closes the client. */
  async end(): Promise<void> {
    // This includes calls that are still waiting for their lock.
    const isBusy = (): boolean => this.#calls.size > 0 || [...this.#guards].some(isHeld)
    await waitWhile(isBusy, this.#deadlineMs())
    // Closing the client waits for the records, but running work delays the close until after this hook.
    if (this.#runningWork().inUse.length > 0) await this.#waitForRecords()
    const { running, direct, inUse } = this.#runningWork()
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

  /** Returns the guards of running calls, the guards of direct `using` and `run` calls, and all guards in use. */
  #runningWork(): Record<'running' | 'direct' | 'inUse', Guard[]> {
    const running = [...this.#calls].flatMap((call) => call.guard ?? [])
    const tracked = new Set([...this.#guards, ...running])
    const direct = this.#pruneWorking().filter((guard) => !tracked.has(guard))
    const inUse = [...tracked, ...direct].filter((guard) => guard.msToDeadline > 0)
    return { running, direct, inUse }
  }

  /** Returns how many more milliseconds the shutdown may wait for pending records. */
  #recordWaitMs(): number {
    const endMs = this.#startedMs + (this.limitMs ?? BUSY_MS)
    return Math.min(this.#records.deadlineMs, endMs) - performance.now()
  }

  async #waitForRecords(): Promise<void> {
    const waitMs = this.#recordWaitMs()
    if (waitMs <= 0) return
    const polling = new AbortController()
    await waitWhile(this.#records.watch(polling.signal), performance.now() + waitMs)
    polling.abort()
  }

  /** Returns the time until which the last hook waits. With `shutdownMs`, rejecting the calls ends the wait. */
  #deadlineMs(): number {
    if (this.limitMs !== undefined) return Infinity
    const latestMs = [...this.#calls].reduce(
      (ms, call) => Math.max(ms, call.startedMs),
      this.#hooksMs,
    )
    // A hook may have just asked a call to stop.
    return Math.max(latestMs + SHUTDOWN_MS, performance.now()) + GRACE_MS
  }

  #endElections(): void {
    this.#client.beforeElect = () => {
      throw electionsEnded()
    }
    for (const election of this.#elections)
      Promise.resolve(election.deref()?.interrupt()).catch(() => undefined)
  }

  /** Returns the application's activity, including the jobs of workers that NestJS does not manage. */
  #activity(): Activity {
    const activity = this.#applicationActivity()
    const jobs = guardsWithSignalOf(this.#client).filter(isJob)
    if (activity === 'finishing' || jobs.length === 0) return activity
    // A worker that still starts jobs this late has not been closed.
    const isLast = (job: Guard): boolean => firstMs(this.#seenMs, job) < this.#startedMs + LONG_MS
    return jobs.some(isLast) ? 'finishing' : 'serving'
  }

  /** Returns true if work that the shutdown first saw at `sinceMs` has reached the longer default limit. */
  #isOverdue(sinceMs: number, activity: Activity): boolean {
    const deadlineMs =
      activity === 'idle'
        ? Math.max(this.#startedMs + LONG_MS, sinceMs + LATE_MS)
        : // A slow loop may have run for a while before the shutdown saw it.
          Math.max(this.#startedMs, sinceMs - SHUTDOWN_MS) + BUSY_MS
    return performance.now() >= deadlineMs
  }

  /** Interrupts work that keeps checking its lock, because it may run until the check fails. */
  #onCheck(guard: Guard): void {
    if (!isHeld(guard)) return
    const sinceMs = firstMs(this.#checkedMs, guard)
    if (this.#background.has(guard) || this.#isOverdue(sinceMs, this.#activity())) guard.interrupt()
  }

  /** Ends a loop of acquisitions, which may run until the client closes. The last requests and jobs have no limit. */
  #acquireError(resource: string | null): Error | undefined {
    const activity = this.#activity()
    if (activity === 'finishing') return undefined
    const acquisitions = (this.#acquisitions ??= new Acquisitions())
    const isLoop = acquisitions.record(resource) >= LATE_MS
    if (!isLoop || !this.#isOverdue(acquisitions.firstMs, activity)) return undefined
    return closedError(
      resource,
      `the lock ${inspect(resource && excerpt(resource))} can no longer be acquired`,
    )
  }

  /**
   * Lets a call finish after the application has closed, as it would without a lock. A call that checks its lock is
   * interrupted, because it may run until the check fails and would keep the process alive.
   */
  #finishInBackground(guard: Guard): void {
    guard.spare()
    onSignalUse(guard, guard.interrupt.bind(guard))
    this.#background.add(guard)
  }

  /** Applies the default limits to guards with a signal, to waiting calls and to interrupted calls. */
  #poll(): void {
    const activity = this.#activity()
    if (activity === 'finishing') this.#acquisitions = undefined
    const isDue = (subject: object, isLong: boolean): boolean => {
      const sinceMs = firstMs(this.#seenMs, subject)
      if (isLong) return this.#isOverdue(sinceMs, activity)
      return performance.now() >= Math.max(sinceMs, this.#hooksMs) + SHUTDOWN_MS
    }
    const guards = guardsWithSignalOf(this.#client).filter((guard) => !this.#due.has(guard))
    for (const guard of guards) {
      if (!isDue(guard, isJob(guard))) continue
      this.#due.add(guard)
      onSignalUse(guard, guard.interrupt.bind(guard))
    }
    for (const [id, wait] of waitsOf(this.#client)) {
      const { resource = null, isStandby } = wait
      if (!isDue(wait, isStandby !== true)) continue
      const limit = isStandby === true ? `within ${SHUTDOWN_MS} ms` : 'in time'
      const lock = resource === null ? 'a lock' : `the lock ${inspect(resource)}`
      cancelWait(id, () => closedError(resource, `${lock} was not acquired ${limit}`))
    }
    const interrupted = [...this.#calls].filter((call) => call.guard?.loss === 'closed')
    for (const call of interrupted) {
      if (performance.now() >= firstMs(this.#seenMs, call) + GRACE_MS) this.#reject(call)
    }
    // If a hook throws, `end` is never called. The poller must then let the process exit.
    if (guards.length + interrupted.length > 0) this.#poller?.ref()
    else this.#poller?.unref()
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
    this.#timer = setTimeout(() => {
      for (const call of this.#calls) this.#reject(call)
    }, GRACE_MS)
  }

  /** Rejects a call whose work is still running. */
  #reject(call: Call): void {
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
    // The call returns as soon as a majority of the nodes has confirmed every release.
    const timeoutMs = Math.max(CLOSE_MS, Math.ceil(this.#recordWaitMs()))
    return (this.#closed ??= this.#client.close(timeoutMs).catch(() => false))
  }

  #clearTimers(): void {
    clearInterval(this.#poller)
    clearTimeout(this.#timer)
  }
}

/** Returns how long a scheduled method may delay the hooks, in milliseconds. */
function hookDelayMs(limitMs: number | undefined): number {
  if (limitMs === undefined) return SHUTDOWN_MS + GRACE_MS
  // Without a bound, a method that only a hook stops would block the shutdown forever.
  return limitMs === Infinity ? LONG_MS : limitMs
}

/** Returns the error for an acquisition that a default limit has cancelled or rejected. */
function closedError(resource: string | null, problem: string): ClientClosedError {
  return new ClientClosedError(problem + ADVICE, { code: 'QUORLOCK_CLOSED', resource })
}

/** Returns the time that `times` has for `subject`. The first call stores the current time. */
function firstMs(times: WeakMap<object, number>, subject: object): number {
  const ms = times.get(subject) ?? performance.now()
  times.set(subject, ms)
  return ms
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

/** Returns the shutdown tracker of a client or its proxy, and creates it on first use. */
export function shutdownOf(injected: Client): Shutdown {
  const client = identityOf(injected)
  const existing = shutdowns.get(client)
  if (existing !== undefined) return existing
  const created = new Shutdown(client)
  shutdowns.set(client, created)
  return created
}
