/**
 * Derives the window and the planned times of a `@Scheduled()` method from its `@Cron()` or `@Interval()` decorator.
 *
 * It reads only the metadata that those decorators store, so `@nestjs/schedule` is not a dependency.
 */

import 'reflect-metadata'

import { invalid } from '../errors.js'
import { latestMatchMs, shortestGapMs, timesOfDay, type CronZone } from './cron-times.js'

const HOUR_MS = 3_600_000
/** The default window for a cron timer, unless it fires more often. */
const WINDOW_MS = 60_000
/** A timer may fire this early, or a tenth of the window if that is less. The engine allows the same. */
const EARLY_MAX_MS = 1000
/** The shortest window for a cron timer, unless it fires more often. This rejects up to an hour typed in seconds. */
const CRON_WINDOW_MIN_MS = 5000

export interface CronOptions extends CronZone {
  readonly cronTime: unknown
  readonly disabled?: boolean | undefined
  readonly initialDelay?: number | undefined
}

/** Returns true if `method` has `@Cron()`, `@Interval()` or `@Timeout()`. */
export function hasTimer(method: object): boolean {
  return Reflect.hasMetadata('SCHEDULER_TYPE', method)
}

/**
 * Returns the window for `method`, or `undefined` if it has neither a timer nor `windowMs`. `label` names the method in errors.
 *
 * @throws {InvalidArgumentError} if the window would drop or repeat firings of the method's timer
 */
export function windowOf(
  method: object,
  label: string,
  windowMs: number | undefined,
): number | undefined {
  const field = 'scheduled.window_ms'
  const interval = Reflect.getMetadata('SCHEDULE_INTERVAL_OPTIONS', method) as
    { timeout: number } | undefined
  const cron = cronOf(method)
  if (interval !== undefined) {
    if (windowMs === undefined || windowMs === interval.timeout) return interval.timeout
    throw invalid(
      field,
      `is ${windowMs}, but ${label} has @Interval(${interval.timeout}). Remove windowMs: the window is the interval.`,
    )
  }
  if (cron === undefined) {
    // `@Timeout()` fires after each replica's start.
    if (windowMs === undefined && hasTimer(method)) throw missingWindowError(label)
    return windowMs
  }
  // A `Date` instead of an expression fires only once.
  if (typeof cron.cronTime !== 'string') return windowMs ?? WINDOW_MS
  const gapMs = shortestGapMs(timesOfDay(cron.cronTime))
  const window = windowMs ?? Math.min(gapMs, WINDOW_MS)
  const timer = `${label} has @Cron('${cron.cronTime}')`
  if (window > gapMs && gapMs <= HOUR_MS) {
    throw invalid(
      field,
      `${timer}, which fires as little as ${gapMs} ms apart. The window is ${window} ms, so firings would be ` +
        `dropped. Set windowMs: ${gapMs} in @Scheduled().`,
    )
  }
  const minimumMs = Math.min(gapMs, CRON_WINDOW_MIN_MS)
  if (window < minimumMs) {
    throw invalid(
      field,
      `is in milliseconds and must be at least ${minimumMs}, because ${timer}. With ${window} ms, a replica whose ` +
        `timer is late would run the firing again. Set windowMs: ${Math.min(gapMs, WINDOW_MS)} in @Scheduled().`,
    )
  }
  if (window > HOUR_MS) {
    throw invalid(
      field,
      `must be at most ${HOUR_MS} (one hour), because ${timer}. A longer window can drop a firing when daylight ` +
        'saving time starts. For a cron timer, the window only has to cover how late a replica can be.',
    )
  }
  return window
}

/** Returns the error for a firing of the method `label`, whose timer does not determine a window. */
export function missingWindowError(label: string): Error {
  return invalid(
    'scheduled.window_ms',
    `is required, because ${label} has neither @Cron() nor @Interval(). Without it, the replicas cannot determine ` +
      "which calls belong to one firing. Set windowMs in @Scheduled() to the timer's interval, or to 60000 for a cron " +
      'expression without seconds.',
  )
}

/**
 * Returns a function that computes the planned time of the current firing of `method`, in Unix milliseconds.
 *
 * The function returns `undefined` if `method` has no cron expression, or if no firing was planned within the last
 * window, as in a direct call. The engine then rounds the clock down to the window.
 */
export function plannedTimeOf(method: object, windowMs: number): () => number | undefined {
  const cron = cronOf(method)
  if (typeof cron?.cronTime !== 'string') return () => undefined
  const times = timesOfDay(cron.cronTime)
  return () => {
    const untilMs = Date.now() + Math.min(EARLY_MAX_MS, Math.floor(windowMs / 10))
    return latestMatchMs(times, cron, untilMs - windowMs, untilMs)
  }
}

/** Returns the arguments of the `@Cron()` decorator of `method`. */
export function cronOf(method: object): CronOptions | undefined {
  return Reflect.getMetadata('SCHEDULE_CRON_OPTIONS', method) as CronOptions | undefined
}
