/**
 * Tracks the locked calls of one client, so that a shutdown can wait for them.
 *
 * Locked work runs undisturbed until one deadline. The whole client is then interrupted, and rejects new calls.
 * The lock of interrupted work is renewed until the work ends or the process exits. A call that is still running a second
 * later is rejected, so that it cannot block the shutdown. The client closes after the last work has ended.
 */

import { setTimeout as later } from 'node:timers/promises'
import { inspect } from 'node:util'

import type { Client } from '../client.js'
import { ClientClosedError, LeaseLostError } from '../errors.js'
import type { Guard } from '../guard.js'
import { identityOf } from '../identity.js'
import { enclosingJob, type LossKnowledge } from '../loss-knowledge.js'
import { waitUntilFreed } from '../loss-signal.js'
import { pinnedGuardsOf } from '../open-guards.js'
import type { Activity } from './activity.js'
import { PendingRecords } from './pending-records.js'

/** The default limit. It leaves time to exit within Kubernetes' grace period of 30 s. */
const SHUTDOWN_MS = 25_000
/** The time for hooks that had to wait: by default for a job or request, or for their provider's scheduled method. */
const HOOKS_MS = 3_000
/** How long a scheduled method delays the hooks by default. Docker's grace period is 10 s. */
const HOOK_DELAY_MS = 6_000
/** Replaces {@link HOOK_DELAY_MS} if there is no limit. A method that only a hook stops must not block the shutdown. */
const UNLIMITED_HOOK_DELAY_MS = 20_000
/** How long a call may keep running after its signal was aborted, before its promise is rejected. */
const GRACE_MS = 1_000
/** The timeout for closing the client, which releases the remaining locks. A pending record extends it. */
const CLOSE_MS = 1_000
/** The polling interval during a shutdown. */
const POLL_MS = 10

/** A call that runs under a lock, or waits for one. */
interface Call {
  /** The name of the call's lock, or `null` for a job that runs without one. */
  readonly resource: string | null
  /** Returns the method's provider if a timer starts this call. NestJS does not wait for such calls. */
  readonly scheduledOn: (() => object | undefined) | undefined
  /** The knowledge of the job that has made this call. */
  readonly caller: LossKnowledge | undefined
  /** Rejects the caller's promise, even if the work is still running. */
  reject?: (error: Error) => void
  guard?: Guard
  /** Called when the work ends. */
  onEnd?: () => void
}

type Work<T> = (track: (guard: Guard) => void) => Promise<T>

/** The running calls of one client, and the state of its shutdown. All times are values of `performance.now()`. */
export class Shutdown {
  /** The value of `shutdownMs`. */
  limitMs: number | undefined
  /** Called at the deadline. */
  onExpired: (() => void) | undefined
  readonly #client: Client
  readonly #records: PendingRecords
  readonly #calls = new Set<Call>()
  /** Rejected calls whose work still runs. This reference prevents the garbage collection of their guards. */
  readonly #overdue = new Set<Call>()
  /** The guards of all locked functions, including direct calls of `using` and `run`. Some may be released. */
  #working: WeakRef<Guard>[] = []
  /** The running jobs that have a rate and no lock, and that NestJS does not manage. */
  readonly #unlockedJobs = new Map<object, { leftMs: number }>()
  /** The length of `#working` above which released guards are removed. */
  #pruneAbove = 0
  readonly #started = new AbortController()
  #startedMs = 0
  #deadlineMs = Infinity
  #activity: Activity = () => false
  /** True once the shutdown waits for no more work. */
  #isOver = false

  constructor(client: Client) {
    this.#client = client
    this.#records = new PendingRecords(client)
    client.onWork = (guard) => {
      if (this.#working.push(new WeakRef(guard)) > this.#pruneAbove) this.#runningGuards()
    }
    client.onUnlockedJob = (job, isStart) => {
      if (isStart) this.#unlockedJobs.set(job, { leftMs: Infinity })
      else this.#removeUnlocked(job)
    }
  }

  /** A signal that is aborted when the shutdown begins. */
  get signal(): AbortSignal {
    return this.#started.signal
  }

  /** Runs `work`, and makes a shutdown wait for it. `work` passes its guard to `track` as soon as it has one. */
  run<T>(resource: string | null, work: Work<T>, scheduledOn?: Call['scheduledOn']): Promise<T> {
    const call: Call = { resource, scheduledOn, caller: enclosingJob() }
    // Pass `resolve` and `reject` directly, and attach no other handler. V8 then continues async stack traces through
    // this promise, which deadlock detection relies on.
    return new Promise<T>((resolve, reject) => {
      call.reject = reject
      this.#track(call, work).then(resolve, reject)
    })
  }

  /** Works like {@link run} for a job without a lock, whose worker NestJS manages. */
  runUnlocked<T>(job: object, work: () => Promise<T>): Promise<T> {
    this.#removeUnlocked(job)
    return this.run(null, work)
  }

  /** Starts the shutdown, and gives the running scheduled methods time to end before the application's hooks. */
  async begin(activity: Activity): Promise<void> {
    const { limitMs } = this
    this.#started.abort()
    this.#startedMs = performance.now()
    this.#deadlineMs = this.#startedMs + (limitMs ?? SHUTDOWN_MS)
    this.#activity = activity
    const scheduled = [...this.#calls].filter((call) => call.scheduledOn?.() !== undefined)
    // A hook may stop the method, but may also close a connection that the method needs, so it must not run early.
    const delayMs = limitMs === Infinity ? UNLIMITED_HOOK_DELAY_MS : (limitMs ?? HOOK_DELAY_MS)
    await waitWhile(() => scheduled.some((call) => this.#calls.has(call)), delayMs)
  }

  /** Starts to watch the deadline. If {@link begin} has consumed the limit, the hooks still get time to stop work. */
  startHooks(): void {
    const hasHook = (call: Call): boolean => 'onModuleDestroy' in (call.scheduledOn?.() ?? {})
    const leastMs = [...this.#calls].some(hasHook) ? HOOKS_MS : GRACE_MS
    this.#postpone(Math.min(leastMs, this.limitMs ?? Infinity))
    void this.#interruptAtDeadline()
  }

  /** Waits until all running work has ended or used its time, and then closes the clients. Work can use any client. */
  static async end(shutdowns: readonly Shutdown[]): Promise<void> {
    await waitWhile(() => shutdowns.some((shutdown) => shutdown.#isBusy() && !shutdown.#isOver))
    await Promise.all(shutdowns.map((shutdown) => shutdown.#end()))
  }

  async #end(): Promise<void> {
    this.#isOver = true
    const running = this.#runningGuards()
    // Closing would free the lock of a stream that is still stopping.
    if (running.length > 0) void Promise.all(running.map(waitUntilFreed)).then(() => this.#close())
    else await this.#close()
  }

  async #interruptAtDeadline(): Promise<void> {
    for (;;) {
      if (this.#hasJobsOrRequests() && this.limitMs === undefined) this.#postpone(HOOKS_MS)
      if (performance.now() >= this.#deadlineMs) break
      // If a hook throws, `end` is never called. This loop must then let the process exit.
      const ref = this.#isBusy() || pinnedGuardsOf(this.#client).length > 0
      await later(POLL_MS, undefined, { ref })
      if (this.#isOver) return
    }
    this.#client.shutdownAdvice = `. The application is shutting down. ${this.#advice()}`
    this.#client.interrupt()
    this.onExpired?.()
    await waitWhile(() => this.#isBusy(), GRACE_MS)
    // A request or job whose work ignores the signal would block the shutdown.
    for (const call of this.#calls) this.#reject(call)
    this.#isOver = true
  }

  #removeUnlocked(job: object): void {
    const running = this.#unlockedJobs.get(job)
    if (running !== undefined) running.leftMs = 0
    this.#unlockedJobs.delete(job)
  }

  #postpone(leastMs: number): void {
    this.#deadlineMs = Math.max(this.#deadlineMs, performance.now() + leastMs)
  }

  #hasJobsOrRequests(): boolean {
    // The job of a call belongs to a worker of NestJS, and no longer counts after `worker.close(true)`.
    const managed = new Set([...this.#calls].map((call) => call.guard))
    const jobs = this.#runningGuards().filter((guard) => guard.isJob && !managed.has(guard))
    const isLate = performance.now() >= this.#startedMs + SHUTDOWN_MS
    return this.#activity(isLate, [...jobs, ...this.#unlockedJobs.values()])
  }

  /** Returns true while a call waits for its lock, or work runs under a lock or a rate. */
  #isBusy(): boolean {
    return this.#calls.size > 0 || this.#unlockedJobs.size > 0 || this.#runningGuards().length > 0
  }

  /** Removes the guards whose lock is free from `#working`, and returns the remaining guards. */
  #runningGuards(): Guard[] {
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
      this.#calls.delete(call)
    }
  }

  /** Rejects a call whose work is still running. */
  #reject(call: Call): void {
    const { resource } = call
    const work = resource === null ? 'the work' : `the work on ${inspect(resource)}`
    const message = `the application shut down, and ${work} did not finish in time. ${this.#advice()}`
    const details = { code: 'QUORLOCK_LEASE_LOST', loss: 'closed', resource } as const
    // A job's processor releases its guard as soon as the call is rejected.
    call.guard?.retainUntil(new Promise<void>((resolve) => (call.onEnd = resolve)))
    this.#overdue.add(call)
    call.caller?.note()
    call.reject?.(new LeaseLostError(message, details))
    this.#calls.delete(call)
  }

  #advice(): string {
    return this.limitMs === undefined
      ? 'To give work more time, set shutdownMs in QuorlockModule.forRoot().'
      : `The work needed longer than shutdownMs (${this.limitMs} ms). Raise that limit to let it finish.`
  }

  #close(): Promise<unknown> {
    // The call returns as soon as a majority of the nodes has confirmed every release.
    const recordsMs = Math.min(this.#records.deadlineMs, this.#deadlineMs) - performance.now()
    return this.#client.close(Math.max(CLOSE_MS, Math.ceil(recordsMs))).catch(() => false)
  }
}

/** Returns true if `error`, or its cause, reports that a shutdown interrupted a call or cancelled its wait. */
export function isCausedByShutdown(error: unknown): boolean {
  return [error, (error as Error | undefined)?.cause].some(
    (one) =>
      one instanceof ClientClosedError || (one instanceof LeaseLostError && one.loss === 'closed'),
  )
}

/** Waits until `condition` is false, for at most `limitMs`. */
async function waitWhile(condition: () => boolean, limitMs = Infinity): Promise<void> {
  const deadlineMs = performance.now() + limitMs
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
