/**
 * Chooses and checks the window of a `@Scheduled()` method, from the method's `@Cron()` or `@Interval()` decorator.
 *
 * It reads only the metadata that those decorators store, so `@nestjs/schedule` is not a dependency.
 */

import 'reflect-metadata'

import { invalid } from '../errors.js'

const HOUR_MS = 3_600_000
/** The engine's default window. */
const WINDOW_MS = 60_000

/** The second, minute and hour fields of the `cron` package's presets. The other presets fire at most once per hour. */
const PRESETS: Readonly<Record<string, string>> = {
  '@secondly': '* * * * * *',
  '@minutely': '0 * * * * *',
}

/** Returns true if `method` has `@Cron()`, `@Interval()` or `@Timeout()`. */
export function hasTimer(method: object): boolean {
  return Reflect.hasMetadata('SCHEDULER_TYPE', method)
}

/**
 * Returns the window for `method`, or `undefined` for the default. `label` names the method in errors.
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
  const cron = Reflect.getMetadata('SCHEDULE_CRON_OPTIONS', method) as
    { cronTime: unknown } | undefined
  if (interval !== undefined) {
    if (windowMs === undefined || windowMs === interval.timeout) return interval.timeout
    throw invalid(
      field,
      `is ${windowMs}, but ${label} has @Interval(${interval.timeout}). Remove windowMs: the window is the interval.`,
    )
  }
  // A `Date` instead of an expression fires only once.
  if (typeof cron?.cronTime !== 'string') return windowMs
  const gapMs = shortestGapMs(cron.cronTime)
  const window = windowMs ?? WINDOW_MS
  const timer = `${label} has @Cron('${cron.cronTime}')`
  if (window > gapMs && gapMs <= HOUR_MS) {
    throw invalid(
      field,
      `${timer}, which fires as little as ${gapMs} ms apart. The window is ${window} ms, so firings would be ` +
        `dropped. Set windowMs: ${gapMs} in @Scheduled().`,
    )
  }
  if (window > HOUR_MS) {
    throw invalid(
      field,
      `must be at most ${HOUR_MS} (one hour), because ${timer}. A longer window can drop a firing when daylight ` +
        'saving time starts. For a cron timer, the window only has to cover how late a replica can be.',
    )
  }
  return windowMs
}

/**
 * Returns the shortest time between two firings of a cron expression, assuming that it fires on consecutive days.
 * Returns `Infinity` for an invalid expression, which `@nestjs/schedule` reports.
 */
function shortestGapMs(expression: string): number {
  const source = expression.trim().toLowerCase()
  const fields = (PRESETS[source] ?? source).split(/\s+/)
  if (fields.length === 5) fields.unshift('0')
  if (fields.length !== 6) return Infinity
  const [second = '', minute = '', hour = ''] = fields
  const [seconds, minutes] = [valuesOf(second, 59), valuesOf(minute, 59)]
  const times = valuesOf(hour, 23).flatMap((h) =>
    minutes.flatMap((m) => seconds.map((s) => h * 3600 + m * 60 + s)),
  )
  let previous = (times.at(-1) ?? 0) - 86_400
  let gap = Infinity
  for (const time of times) [gap, previous] = [Math.min(gap, time - previous), time]
  return gap * 1000
}

/** Returns the values from 0 to `max` that a cron field matches, in ascending order. */
function valuesOf(field: string, max: number): number[] {
  const ranges = field.split(',').map((part) => {
    const [, from, to, step] =
      /^(\d+)(?:-(\d+))?(?:\/(\d+))?$/.exec(part.replace('*', `0-${max}`)) ?? []
    // A step without an end, as in `5/20`, continues to the maximum.
    return [
      Number(from),
      Number(to ?? (step === undefined ? from : max)),
      Number(step ?? 1),
    ] as const
  })
  return Array.from({ length: max + 1 }, (_, value) => value).filter((value) =>
    ranges.some(([from, to, step]) => value >= from && value <= to && (value - from) % step === 0),
  )
}
