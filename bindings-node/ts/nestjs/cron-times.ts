/** Computes the times of day at which a cron expression fires. The day, month and weekday fields are ignored. */

const DAY_MS = 86_400_000

/** The options of `@Cron()` that set its time zone. Default: the time zone of the process. */
export interface CronZone {
  readonly timeZone?: string | null | undefined
  /** In minutes. */
  readonly utcOffset?: number | null | undefined
}

/** The `cron` package's presets that fire more than once per day. The other presets fire at midnight. */
const PRESETS: Readonly<Record<string, string>> = {
  '@secondly': '* * * * * *',
  '@minutely': '0 * * * * *',
  '@hourly': '0 0 * * * *',
}

/**
 * Returns the times of day that `expression` matches, in milliseconds after midnight and in ascending order.
 * Returns no times for an invalid expression, which `@nestjs/schedule` reports.
 */
export function timesOfDay(expression: string): number[] {
  const source = expression.trim().toLowerCase()
  const fields = (source.startsWith('@') ? (PRESETS[source] ?? '0 0 * * *') : source).split(/\s+/)
  if (fields.length === 5) fields.unshift('0')
  if (fields.length !== 6) return []
  const [second = '', minute = '', hour = ''] = fields
  const [seconds, minutes] = [valuesOf(second, 59), valuesOf(minute, 59)]
  return valuesOf(hour, 23).flatMap((h) =>
    minutes.flatMap((m) => seconds.map((s) => (h * 3600 + m * 60 + s) * 1000)),
  )
}

/** Returns the shortest time between two of `times` in milliseconds, assuming that they repeat every day. */
export function shortestGapMs(times: readonly number[]): number {
  let previous = (times.at(-1) ?? 0) - DAY_MS
  let gap = Infinity
  for (const time of times) [gap, previous] = [Math.min(gap, time - previous), time]
  return gap
}

/**
 * Returns the latest Unix time after `afterMs` and up to `untilMs` at which the clock in `zone` shows one of `times`.
 * Returns `undefined` if there is no such time.
 */
export function latestMatchMs(
  times: readonly number[],
  zone: CronZone,
  afterMs: number,
  untilMs: number,
): number | undefined {
  // The two offsets differ if daylight saving time starts or ends in the range.
  for (const offset of new Set([offsetMs(zone, untilMs), offsetMs(zone, afterMs)])) {
    const timeOfDay = (untilMs + offset) % DAY_MS
    const latest = times.findLast((time) => time <= timeOfDay) ?? (times.at(-1) ?? NaN) - DAY_MS
    const match = untilMs - timeOfDay + latest
    if (match > afterMs && offsetMs(zone, match) === offset) return match
  }
  return undefined
}

/** Returns how many milliseconds the clock in a time zone is ahead of UTC at the Unix time `atMs`. */
function offsetMs({ timeZone, utcOffset }: CronZone, atMs: number): number {
  if (typeof utcOffset === 'number') return utcOffset * 60_000
  // The `cron` package also accepts these aliases and fixed offsets such as `UTC+3`, which `Intl` rejects.
  if (!timeZone || /^(local|system|default)$/i.test(timeZone)) {
    return -new Date(atMs).getTimezoneOffset() * 60_000
  }
  const name = /^utc[+-]/i.test(timeZone)
    ? timeZone
    : new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' }).format(atMs)
  const [, sign, hours = 0, minutes = 0] = /([+-])(\d+)(?::(\d+))?$/.exec(name) ?? []
  return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000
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
