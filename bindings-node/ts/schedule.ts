/** Exposes schedules: jobs that every replica's timer starts, and that run on one replica for each firing. */

import { types } from 'node:util'

import type { NativeGuard, NativeSchedule } from '../native/index.js'
import { bridge, call } from './bridge.js'
import type { Client } from './client.js'
import { rejectGeneratorFunction, runToCompletion } from './deferred-results.js'
import { errorOf, invalid } from './errors.js'
import { callToAcquire, guardOf, type Guard } from './guard.js'
import * as input from './input.js'
import { workOf, type InspectOptions } from './lock.js'
import { ACQUIRE_OPTIONS, acquireCall, type AcquireOptions } from './options.js'
import type { Warnings } from './warnings.js'

/** Options of {@link Client.schedule}. Use the same values on every replica. */
export interface ScheduleOptions {
  /**
   * Calls without `due` belong to the same firing if the clock is in the same window of this length, in milliseconds.
   * For an interval timer, set it to the interval. For a cron timer, it must not exceed the shortest time between two
   * firings. From 10 ms to 31 days. Default: 60,000.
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
}

/** @internal */
export const SCHEDULE_OPTIONS: ReadonlySet<string> = new Set([
  'windowMs',
  'takeover',
  'retentionMs',
])

/**
 * Options of one call of a {@link Schedule}. Two defaults differ from the client's: `waitMs` lasts until the firing is
 * older than `retentionMs`, and `holdMaxMs` is 24 h.
 */
export interface FiringOptions extends AcquireOptions {
  /**
   * The time for which the scheduler planned this firing. Pass a `Date`, milliseconds since the Unix epoch, or an ISO
   * 8601 string with `Z` or an offset. Every replica must pass the same time, so never pass the current time. Default:
   * the start of the current window.
   */
  readonly due?: Date | number | string | undefined
}

const BEGIN_OPTIONS: ReadonlySet<string> = new Set(['due', ...ACQUIRE_OPTIONS.names])
const RUN_OPTIONS: ReadonlySet<string> = new Set([...BEGIN_OPTIONS, 'inspectResult'])

/** The work of one firing. `signal` is aborted if the lock is lost. `due` is the same on every replica. */
export type ScheduledWork = (guard: Guard, signal: AbortSignal, due: Date) => unknown

/**
 * A job that runs once for each firing of a timer, across all processes that use the same nodes and name. Create one
 * with {@link Client.schedule}, and call {@link Schedule.run} from the timer on every replica.
 *
 * One replica runs the firing under the mutex with the schedule's name, so runs never overlap. The other replicas
 * wait, and one of them takes over if the runner dies.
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
   * The firing counts as run even if `work` throws, so that the replicas do not repeat the failure in turn. The error
   * is passed through. Another replica can take over if `work` throws after `options.signal` was aborted or after it
   * called `guard.abandon()`, or if the lock is lost or the client is closed.
   *
   * If `work` returns running work, such as a child process or a pipe, the run lasts until that work has finished.
   *
   * @returns `true` if this call ran the firing, and `false` if the firing had already run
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
    const field = 'run.work'
    const [given, work] = workOf<FiringOptions & InspectOptions, ScheduledWork>(
      field,
      first,
      second,
    )
    rejectGeneratorFunction(field, work)
    const options = input.options('run', given, RUN_OPTIONS)
    const inspectResult = input.optionalBoolean('run.inspect_result', options.inspectResult)
    const [guard, due] = await this.#begin(options, RUN_OPTIONS)
    if (guard === null) return false
    try {
      try {
        await runToCompletion(guard, () => work(guard, guard.signal, due), { field, inspectResult })
      } catch (error) {
        if (options.signal?.aborted !== true) await guard.complete().catch(() => undefined)
        throw error
      }
      await guard.complete()
      return true
    } catch (error) {
      // Awaited, because a serverless function may be frozen as soon as this call rejects.
      await guard[Symbol.asyncDispose]().catch(() => undefined)
      throw error
    }
  }

  /**
   * Acquires the schedule's lock for one firing, and returns its guard. Returns `null` if the firing has already run.
   * If another replica is running the schedule, waits for the outcome.
   *
   * Call `guard.complete()` to record the firing, or `guard.abandon()` to let another replica take over.
   *
   * @throws {InvalidArgumentError} if `due` is invalid, has no time zone, or is more than `retentionMs` from now
   * @throws {LockTimeoutError | LockContendedError} if another replica is still running the schedule after `waitMs`
   * @throws {QuorumUnavailableError | AbortError | ConfigError | ClientClosedError}
   */
  async begin(options?: FiringOptions): Promise<Guard | null> {
    const [guard] = await this.#begin(input.options('begin', options, BEGIN_OPTIONS), BEGIN_OPTIONS)
    return guard
  }

  /**
   * Returns whether the firing at `due` has run.
   *
   * @throws {QuorumUnavailableError | InvalidArgumentError | ClientClosedError}
   */
  async isDone(due: Date | number | string): Promise<boolean> {
    const dueMs = this.#firing(millisecondsOf(due))
    return call((id) => {
      this.#native.isDone(bridge, id, dueMs)
    })
  }

  async #begin(options: FiringOptions, names: ReadonlySet<string>): Promise<[Guard | null, Date]> {
    const { terms, signal } = acquireCall(options, { ...ACQUIRE_OPTIONS, names })
    const dueMs = this.#firing(options.due === undefined ? undefined : millisecondsOf(options.due))
    const guard = await callToAcquire<NativeGuard | undefined>(
      this.#client,
      (id) => {
        this.#native.begin(bridge, id, dueMs, terms)
      },
      { signal, operation: 'begin', resource: this.name },
    )
    return [guard === undefined ? null : guardOf(guard, this.#client, this.name), new Date(dueMs)]
  }

  /** Returns the time that identifies the firing, in milliseconds since the Unix epoch. */
  #firing(dueMs: number | undefined): number {
    const firing = this.#native.firing(dueMs)
    if ('code' in firing) throw errorOf(firing)
    if (firing.warning) {
      this.#warnings.warn('QUORLOCK_WINDOW_TOO_LONG', `schedule:${this.name}`, firing.warning)
    }
    return firing.dueMs
  }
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
