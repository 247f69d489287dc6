/** Releases the locks of guards that are garbage-collected. */

import { inspect } from 'node:util'

import type { Guard, TracedGuard } from './guard.js'

/** The state that all guards of one lock share. {@link Guard.reenter} creates more than one. */
export interface Shared {
  /** The number of open guards. */
  guards: number
  /** See {@link Guard.requireAlso}. */
  other?: Guard
  /** See {@link Guard.withTicket}. */
  hasTicket?: boolean
}

/** @internal What the finalizer needs after a guard has been garbage-collected. */
interface FinalizerData {
  readonly native: TracedGuard
  readonly resource: string
  readonly shared: Shared
}

/** @internal Releases the lock of a guard that was garbage-collected while still open, and warns about the mistake. */
export const openGuards = new FinalizationRegistry<FinalizerData>(
  ({ native, resource, shared }) => {
    const isLastGuard = native.isHeld() && --shared.guards === 0
    native.trace?.end(native, 'abandoned')
    // A lost guard can be collected while work that has only its signal is still stopping.
    native.keepUntilDeadline()
    native.abandon()
    if (!isLastGuard) return
    const message =
      `the lock on ${inspect(resource)} was released because its guard was garbage-collected. ` +
      'Use using() or "await using", or keep a reference to the guard that acquire() returns.'
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_GUARD_NOT_KEPT' })
  },
)
