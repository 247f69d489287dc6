/** Lets the locks of garbage-collected guards expire. Their work may still be running, so they are not released. */

import * as timers from 'node:timers'
import { inspect } from 'node:util'

import type { Client } from './client.js'
import type { Guard, TracedGuard } from './guard.js'

/** Captured at load time, so that fake timers in tests do not replace it. */
const { setTimeout } = timers

/** The state that all guards of one lock share. {@link Guard.reenter} creates more than one. */
export interface Shared {
  /** The number of open guards. */
  guards: number
  /** The number of open guards that belong to promises of {@link Guard.keepUntil}. */
  keptGuards: number
  /** True if the last other guard has ended without completing the job. Those guards must then not record it. */
  isUndone?: boolean
  /** See {@link Guard.requireAlso}. */
  other?: Guard
  /** See {@link Guard.withTicket}. */
  hasTicket?: true
}

/** @internal What the finalizer needs after a guard has been garbage-collected. */
interface FinalizerData {
  readonly native: TracedGuard
  readonly client: Client
  readonly resource: string
  readonly shared: Shared
}

/** @internal Stops renewing the lock of a guard that was garbage-collected while still open, and warns about the mistake. */
export const openGuards = new FinalizationRegistry<FinalizerData>(
  ({ native, client, resource, shared }) => {
    const isLastGuard = native.isHeld() && --shared.guards === 0
    native.trace?.end(native, 'abandoned')
    // A lost guard can be collected while work that has only its signal is still stopping.
    native.keepUntilDeadline()
    const leftMs = native.msToDeadline()
    native.leaveToExpire()
    if (!isLastGuard) return
    // The timer keeps the client, so that the lock lasts until it expires or the process exits.
    setTimeout(() => client, leftMs).unref()
    const message =
      `the lock on ${inspect(resource)} is no longer renewed and will expire, because its guard was garbage-collected. ` +
      'Use using() or "await using", or keep a reference to the guard that acquire() returns.'
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_GUARD_NOT_KEPT' })
  },
)
