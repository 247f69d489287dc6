/** Warns of a retention that was probably given in seconds instead of milliseconds. */

import type { Warnings } from './warnings.js'

const HALF_HOUR_S = 1_800
const DAY_S = 86_400
const FIVE_MINUTES_MS = 300_000
const DAY_MS = 86_400_000

/** Returns true if `value` is a round duration in seconds, but not in milliseconds. */
function looksLikeSeconds(value: number): boolean {
  if (value <= 0 || value >= DAY_MS) return false
  // 25 days in seconds are an unusual 36 minutes in milliseconds, but 125 days are an ordinary 3 hours.
  if (value % DAY_S === 0) return value % FIVE_MINUTES_MS !== 0
  return value % HALF_HOUR_S === 0 && value % 1_000 !== 0
}

/** Warns once per client and `option` if the caller's `value` looks like seconds. */
export function warnOfSeconds(warnings: Warnings, option: string, value: number | undefined): void {
  if (value === undefined || !looksLikeSeconds(value)) return
  warnings.warn(
    'QUORLOCK_SHORT_RETENTION',
    option,
    `${option} is in milliseconds, so ${value} is a retention of only ${value / 1_000} s. ` +
      `If you meant ${value} seconds, multiply the value by 1000.`,
  )
}
