/** Exposes schedules: jobs that every replica's timer starts, and that run on one replica for each firing. */

import { types } from 'node:util'

import type { NativeGuard, NativeSchedule, RunReport } from '../native/index.js'
import { bridge, call } from './bridge.js'
import type { Client } from './client.js'
import { rejectGeneratorFunction, runToCompletion, type ResultOptions } from './deferred-results.js'
import { errorOf, InternalError, invalid } from './errors.js'
import { rejectUnawaitedFence } from './fence.js'
import { guardOf, type Guard } from './guard.js'
import { callToAcquire } from './hold-trace.js'
import * as input from './input.js'
import type { InspectOptions } from './lock.js'
import { ACQUIRE_OPTIONS, acquireCall, type AcquireCall, type AcquireOptions } from './options.js'
import type { Warnings } from './warnings.js'

/** Options of {@link Client.schedule}. Use the same values on every replica. */
export interface ScheduleOptions {
  /**
   * Calls without `due` belong to the same firing if the clock is in the same window of this length, in milliseconds.
   * For an interval timer, set it to the interval. For a cron timer, it must not exceed the shortest time between two
   * firings. From 10 ms to 31 days. Calls without `due` require this option. For other calls, the default is 60,000.
   */
  readonly windowMs?: number | undefined
  /**
   * Whether another replica runs a firing again if its runner dies. With `false`, a firing starts at most once.
   * Default: `true`.
   */
  readonly takeover?: boolean | undefined
  /**
   * How long after the end of its window a firing can still start, in milliseconds, from 1 s to 100 days. The nodes
   * remember each firing for one hour longer. Default: 24 h.
   */
  readonly retentionMs?: number | undefined
  /**
   * What happens to a firing while an earlier firing is running. With `'wait'`, it runs afterwards. With `'skip'`, it
   * is skipped. With `'latest'`, it waits, but is skipped as soon as a newer firing is called. Default: `'wait'`.
   */
  readonly overlap?: 'wait' | 'skip' | 'latest' | undefined
}

/** One run of a schedule. {@link Schedule.lastRun} returns the most recent run. */
export interface ScheduleRun {
  /** The time of the firing. For {@link Schedule.runNow}, it is the time of the call. */
  readonly due: Date
  /** When the run started. */
  readonly started: Date
  /** Identifies the client that ran the firing. */
  readonly runner: string
  /** How long the run took, in milliseconds. `null` if it is still running, or if its runner died. */
  readonly durationMs: number | null
  /** The state of the run. It is `'interrupted'` if the runner died, lost the lock or abandoned the guard. */
  readonly outcome: 'running' | 'succeeded' | 'failed' | 'interrupted'
}

/** @internal */
export const SCHEDULE_OPTIONS: ReadonlySet<string> = new Set([
  'windowMs',
  'takeover',
  'retentionMs',
  'overlap',
])

/** @internal Checks the type of the `overlap` option. The engine checks its value. */
export function overlapOf(field: string, value: unknown): string | undefined {
  if (value !== undefined) input.choice(field, value, ['wait', 'skip', 'latest'])
  return input.optionalString(field, value)
}

/**
 * Options of one call of a {@link Schedule}. Unlike the client's default, `waitMs` lasts until the firing is older than
 * `retentionMs`.
 */
export interface FiringOptions extends AcquireOptions {
  /**
   * The time for which the scheduler planned this firing. Pass a `Date`, milliseconds since the Unix epoch, or an ISO
   * 8601 string with `Z` or an offset. Every replica must pass the same time, so never pass the current time. Default:
   * the start of the current window, which requires the schedule's `windowMs`.
   */
  readonly due?: Date | number | string | undefined
}

const BEGIN_OPTIONS: ReadonlySet<string> = new Set(['due', ...ACQUIRE_OPTIONS.names])
const RUN_OPTIONS: ReadonlySet<string> = new Set([...BEGIN_OPTIONS, 'inspectResult'])
/** The options of `runNow` and `resume`, which determine the due time themselves. */
const UNDATED_OPTIONS: ReadonlySet<string> = new Set([...ACQUIRE_OPTIONS.names, 'inspectResult'])

type RunOptions = FiringOptions & InspectOptions

/** The checked arguments of a call that runs work. */
interface RunCall<T> extends AcquireCall, ResultOptions {
  readonly due: FiringOptions['due']
  readonly work: Work<T>
}

/** The work of one firing. `signal` is aborted if the lock is lost. `due` is the same on every replica. */
export type ScheduledWork = (guard: Guard, signal: AbortSignal, due: Date) => unknown

type Work<T> = (guard: Guard, signal: AbortSignal, due: Date) => T | PromiseLike<T>

/**
 * A job that runs once for each firing of a timer, across all processes that use the same nodes and name. Create one
 * with {@link Client.schedule}, and call {@link Schedule.run} from the timer on every replica.
 *
 * One replica runs the firing under the mutex with the schedule's name, so runs never overlap. The other replicas
 * wait, and one of them takes over if the runner dies. Call {@link Schedule.resume} at startup, so that a replica that
 * starts during a run can take over too.
 *
 * ```ts
 * const report = client.schedule('report')
 * cron.schedule('0 3 * * *', ({ date }) => report.run({ due: date }, () => writeReport(date)))
 * ```
 */
export class Schedule {
  /** The name of the schedule, and of its mutex. */
  readonly name: string
  readonly #native: NativeSchedule
  readonly #client: Client
  readonly #warnings: Warnings

  /** @internal */
  constructor(native: NativeSchedule, client: Client, name: string, warnings: Warnings) {
    this.#native = native
    this.#client = client
    this.name = name
    this.#warnings = warnings
  }

  /**
   * Runs `work` unless the firing has already run. If another replica is running the schedule, waits for the outcome.
   *
   * If `work` throws, the error is passed through and the run is recorded as failed. The firing still counts as run,
   * so that the replicas do not repeat the failure in turn. The same applies if `work` exceeds `holdMaxMs`.
   *
   * Another replica can take over if `work` calls `guard.abandon()`, if it throws after `options.signal` was aborted, if
   * the lock is lost for another reason, or if the client is closed.
   *
   * If `work` returns running work, such as a child process or a pipe, the run lasts until that work has finished.
   *
   * @returns `true` if this call ran the firing, and `false` if the firing had already run or `overlap` skipped it
   * @throws {LeaseLostError} if the lock was lost before the firing was recorded
   * @throws {QuorumUnavailableError} if too few nodes recorded the firing, so it may run again
   * @throws the same errors as {@link Schedule.begin}
   */
  run(work: ScheduledWork): Promise<boolean>
  run(options: (FiringOptions & InspectOptions) | undefined, work: ScheduledWork): Promise<boolean>
  async run(
    first: (FiringOptions & InspectOptions) | ScheduledWork | undefined,
    second?: ScheduledWork,
  ): Promise<boolean> {
    const run = runCall('run', RUN_OPTIONS, first, second)
    return this.#run(run, run.due)
  }

  /**
   * Runs `work` for each unfinished firing, oldest first. A firing is unfinished if a replica started it or was waiting
   * to start it, and it is neither recorded as run nor older than `retentionMs`. With `takeover: false`, no firing is
   * unfinished. Unless `overlap` is `'wait'`, a firing is dropped when a newer one starts.
   *
   * Call it once at startup, after the timer has started. If another replica is running a firing, the call waits for
   * the outcome, so do not await it before your application serves requests.
   *
   * Each firing runs as in {@link Schedule.run}. If `work` throws, the remaining firings still run, and the call then
   * rejects with the first error.
   *
   * @returns the number of firings that this call ran
   * @throws {ConfigError} if the ACL of the nodes denies access to the run history
   * @throws the same errors as {@link Schedule.run}
   */
  resume(work: ScheduledWork): Promise<number>
  resume(
    options: (AcquireOptions & InspectOptions) | undefined,
    work: ScheduledWork,
  ): Promise<number>
  async resume(
    first: (AcquireOptions & InspectOptions) | ScheduledWork | undefined,
    second?: ScheduledWork,
  ): Promise<number> {
    const run = runCall('resume', UNDATED_OPTIONS, first, second)
    return this.resumeWith(run, (dueMs) => this.#run(run, dueMs))
  }

  /**
   * Runs `work` in addition to the planned firings, and resolves with its result. If the schedule is running, waits for
   * that run to end.
   *
   * The run appears in {@link Schedule.lastRun}. It does not replace a planned firing, and no replica takes it over.
   *
   * @throws the same errors as {@link Schedule.run}
   */
  runNow<T>(work: (guard: Guard, signal: AbortSignal, due: Date) => T | PromiseLike<T>): Promise<T>
  runNow<T>(
    options: (AcquireOptions & InspectOptions) | undefined,
    work: (guard: Guard, signal: AbortSignal, due: Date) => T | PromiseLike<T>,
  ): Promise<T>
  async runNow<T>(
    first: (AcquireOptions & InspectOptions) | Work<T> | undefined,
    second?: Work<T>,
  ): Promise<T> {
    const run = runCall('run_now', UNDATED_OPTIONS, first, second)
    const nowMs = Date.now()
    const guard = await this.#begin(run, undefined, nowMs)
    if (guard === null) throw new InternalError('the engine skipped a manual run')
    return runAndRecord(guard, run, nowMs)
  }

  /**
   * Acquires the schedule's lock for one firing, and returns its guard. Returns `null` if the firing has already run,
   * or if `overlap` skips it. If another replica is running the schedule, waits for the outcome.
   *
   * Call `guard.complete()` to record the firing, or `guard.abandon()` to let another replica take over. If the work
   * failed, call `guard.markFailed()` before `guard.complete()`.
   *
   * @throws {InvalidArgumentError} if `due` is invalid, has no time zone, or is more than `retentionMs` from now, or if
   *   neither `due` nor the schedule's `windowMs` is set
   * @throws {LockTimeoutError | LockContendedError} if another replica is still running the schedule after `waitMs`
   * @throws {QuorumUnavailableError | AbortError | ConfigError | ClientClosedError}
   */
  begin(options?: FiringOptions): Promise<Guard | null>
  async begin(options?: FiringOptions, ...more: unknown[]): Promise<Guard | null> {
    input.ignoredWork('begin', more, input.USE_RUN)
    const given = input.options('begin', options, BEGIN_OPTIONS)
    const acquire = acquireCall(given, { ...ACQUIRE_OPTIONS, names: BEGIN_OPTIONS })
    const nowMs = Date.now()
    return this.#begin(acquire, this.#firing(given.due, nowMs), nowMs)
  }

  /**
   * Returns whether the firing at `due` has run.
   *
   * @throws {QuorumUnavailableError | InvalidArgumentError | ClientClosedError}
   */
  async isDone(due: Date | number | string): Promise<boolean> {
    const nowMs = Date.now()
    const dueMs = this.#firing(millisecondsOf(due), nowMs)
    return call((id) => {
      this.#native.isDone(bridge, id, dueMs, nowMs)
    })
  }

  /**
   * Returns the due times of the firings that {@link Schedule.resume} would run, oldest first. Another replica may be
   * running one of them. To drop a firing, use the command `quorlock discard`.
   *
   * @throws the same errors as {@link Schedule.lastRun}
   */
  async unfinished(): Promise<Date[]> {
    const times = await call<number[]>((id) => {
      this.#native.unfinished(bridge, id, Date.now(), { waitMs: 0 })
    })
    return times.map((dueMs) => new Date(dueMs))
  }

  /**
   * Returns the schedule's most recent run on any replica, or `null` if it has not run in the last 35 days. The run of a
   * firing does not count if a newer firing has already started.
   *
   * @throws {ConfigError} if the ACL of the nodes denies access to the run history
   * @throws {QuorumUnavailableError | ClientClosedError}
   */
  async lastRun(): Promise<ScheduleRun | null> {
    const run = await call<RunReport | undefined>((id) => {
      this.#native.lastRun(bridge, id)
    })
    if (run === undefined) return null
    return {
      due: new Date(run.dueMs),
      started: new Date(run.startedMs),
      runner: run.runner,
      durationMs: run.durationMs ?? null,
      outcome: run.outcome as ScheduleRun['outcome'],
    }
  }

  /** @internal Implements {@link Schedule.resume}. `runFiring` resolves with `true` if it ran the firing. */
  async resumeWith(
    { terms, signal }: AcquireCall,
    runFiring: (dueMs: number) => Promise<boolean>,
  ): Promise<number> {
    const unfinished = await call<number[]>(
      (id) => {
        this.#native.unfinished(bridge, id, Date.now(), terms)
      },
      { signal, operation: 'resume', resource: this.name },
    )
    const errors: unknown[] = []
    let count = 0
    for (const dueMs of unfinished) {
      try {
        if (await runFiring(dueMs)) count++
      } catch (error) {
        errors.push(error)
      }
    }
    if (errors.length > 0) throw errors[0]
    return count
  }

  async #run(run: RunCall<unknown>, due: FiringOptions['due']): Promise<boolean> {
    const nowMs = Date.now()
    const dueMs = this.#firing(due, nowMs)
    const guard = await this.#begin(run, dueMs, nowMs)
    if (guard === null) return false
    await runAndRecord(guard, run, dueMs)
    return true
  }

  /** Acquires the lock for the firing `dueMs`, or for a manual run if `dueMs` is `undefined`. */
  async #begin(
    { terms, signal }: AcquireCall,
    dueMs: number | undefined,
    nowMs: number,
  ): Promise<Guard | null> {
    const guard = await callToAcquire<NativeGuard | undefined>(
      this.#client,
      (id) => {
        this.#native.begin(bridge, id, dueMs, nowMs, terms)
      },
      { signal, operation: 'begin', resource: this.name },
    )
    return guard === undefined ? null : guardOf(guard, this.#client, this.name)
  }

  /**
   * Returns the time that identifies the firing, in milliseconds since the Unix epoch. `nowMs` comes from `Date.now()`
   * instead of the engine's clock, so that fake timers apply.
   */
  #firing(due: FiringOptions['due'], nowMs: number): number {
    const firing = this.#native.firing(due === undefined ? undefined : millisecondsOf(due), nowMs)
    if ('code' in firing) throw errorOf(firing)
    if (firing.warning) {
      this.#warnings.warn('QUORLOCK_WINDOW_TOO_LONG', `schedule:${this.name}`, firing.warning)
    }
    return firing.dueMs
  }
}

/** Checks the arguments of the method `operation`, whose options are limited to `names`. */
function runCall<T>(
  operation: string,
  names: ReadonlySet<string>,
  first: RunOptions | Work<T> | undefined,
  second: Work<T> | undefined,
): RunCall<T> {
  const field = `${operation}.work`
  const [given, work] = input.workOf<RunOptions, Work<T>>(field, first, second)
  rejectGeneratorFunction(field, work)
  const options = input.options(operation, given, names)
  const inspectResult = input.optionalBoolean(`${operation}.inspect_result`, options.inspectResult)
  const acquire = acquireCall(options, { ...ACQUIRE_OPTIONS, names })
  return { ...acquire, field, inspectResult, due: options.due, work }
}

/** Runs the work under `guard`, records its outcome, and returns its result. */
async function runAndRecord<T>(guard: Guard, run: RunCall<T>, dueMs: number): Promise<T> {
  const { work, signal } = run
  try {
    let result: T
    try {
      const call = (): T | PromiseLike<T> => work(guard, guard.signal, new Date(dueMs))
      result = await runToCompletion(guard, call, run)
      rejectUnawaitedFence(guard)
    } catch (error) {
      if (signal?.aborted !== true) {
        guard.markFailed()
        await guard.complete().catch(() => undefined)
      }
      throw error
    }
    await complete(guard)
    return result
  } catch (error) {
    // Awaited, because a serverless function may be frozen as soon as this call rejects.
    await guard[Symbol.asyncDispose]().catch(() => undefined)
    throw error
  }
}

/** Records the run as succeeded. If the work has already ended the guard, only waits for that release. */
function complete(guard: Guard): Promise<void> {
  const isEnded = guard.hasLateLoss || (guard.isAbandoned && guard.loss === null)
  return isEnded ? guard[Symbol.asyncDispose]() : guard.complete()
}

/** Matches an ISO 8601 date and time with a time zone. `Date.parse` would read one without a zone as local time. */
const ZONED_TIME = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)$/i

/** Converts `due` to milliseconds since the Unix epoch. */
function millisecondsOf(due: unknown): number {
  const field = 'due'
  if (typeof due === 'string' && !ZONED_TIME.test(due)) {
    throw invalid(
      field,
      'must be an ISO 8601 date and time with a time zone, such as 2030-01-31T03:00:00Z or 2030-01-31T04:00:00+01:00',
    )
  }
  if (typeof due !== 'string' && typeof due !== 'number' && !types.isDate(due)) {
    throw invalid(field, `must be a Date, a number or a string, but is ${input.kind(due)}`)
  }
  const ms = new Date(due).getTime()
  if (Number.isNaN(ms)) throw invalid(field, 'is not a valid date')
  return ms
}
