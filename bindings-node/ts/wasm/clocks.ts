import { uptime } from 'node:os'

import type { Clocks } from './host.js'

/** So far may the date be off against the other clock before somebody looks why: it has whole milliseconds. */
const DRIFT_MAX_MS = 5

/**
 * `performance.now` may stand still while the machine sleeps. The date skips that time, but it skips as well where somebody
 * sets it; which of them it was is told by the time since boot, which is too coarse to be the clock.
 */
export function clocks(): Clocks {
  // In Node.js the global is a getter.
  const { performance } = globalThis
  const started = secondsSinceBoot()
  // Some systems tell whole seconds only.
  const errorMs = Number.isInteger(started) ? 1_000 : 20
  const ahead = started * 1e3 - performance.now()
  let offset = Date.now() - performance.now()
  let slept = 0

  const awake = (): number => {
    const now = performance.now()
    const drift = Date.now() - now - offset
    if (Math.abs(drift) <= DRIFT_MAX_MS) return now
    offset += drift
    const byDate = slept + Math.max(drift, 0)
    const asleep = secondsSinceBoot() * 1e3 - now - ahead
    // Rather too much: a lock that ends early has no second holder.
    const most = Number.isNaN(asleep) ? byDate : Math.max(slept, asleep + errorMs)
    slept = byDate < asleep - errorMs ? most : Math.min(byDate, most)
    return now
  }
  return { date: () => awake() + offset, steady: () => awake() + slept }
}

/** How long ago the machine was started, sleep included; not a number where the program may not ask. */
function secondsSinceBoot(): number {
  try {
    return uptime()
  } catch {
    return NaN
  }
}
