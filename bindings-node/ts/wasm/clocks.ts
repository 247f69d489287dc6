/**
 * Provides the WebAssembly engine with a monotonic clock that includes the time the machine was suspended.
 *
 * Locks expire on the servers during a suspend, but `performance.now()` may stop. `Date.now()` jumps after a suspend,
 * and also when the system time is set. The system uptime distinguishes the two, but is too coarse to be the clock
 * itself. So uptime is read only when the date jumps, to decide how much of the jump to add.
 */

import { uptime } from 'node:os'

import type { Clocks } from './host.js'

/** The largest difference between the date and `performance.now()` that counts as rounding rather than a jump. */
const DRIFT_MAX_MS = 5

/** Returns the wall clock and the suspend-aware monotonic clock. */
export function clocks(): Clocks {
  // Read the global once, because Node.js defines it as a getter.
  const { performance } = globalThis
  const started = secondsSinceBoot()
  // Some systems report uptime in whole seconds.
  const errorMs = Number.isInteger(started) ? 1_000 : 20
  const bootOffsetMs = started * 1e3 - performance.now()
  let offset = Date.now() - performance.now()
  let suspendedMs = 0

  const sample = (): number => {
    const now = performance.now()
    const drift = Date.now() - now - offset
    if (Math.abs(drift) <= DRIFT_MAX_MS) return now
    offset += drift
    const estimateFromDate = suspendedMs + Math.max(drift, 0)
    const estimateFromUptime = secondsSinceBoot() * 1e3 - now - bootOffsetMs
    // Overestimate the suspend: treating a lock as expired too early is safe, and too late is not.
    const upperBound = Number.isNaN(estimateFromUptime)
      ? estimateFromDate
      : Math.max(suspendedMs, estimateFromUptime + errorMs)
    suspendedMs =
      estimateFromDate < estimateFromUptime - errorMs
        ? upperBound
        : Math.min(estimateFromDate, upperBound)
    return now
  }
  return { date: () => sample() + offset, steady: () => sample() + suspendedMs }
}

/** Returns the system uptime including suspends, or `NaN` if the process lacks permission to read it. */
function secondsSinceBoot(): number {
  try {
    return uptime()
  } catch {
    return NaN
  }
}
