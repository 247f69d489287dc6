/** Tracks open guards. The lock of a garbage-collected guard expires without a release, because its work may still run. */

import * as timers from 'node:timers'
import { inspect } from 'node:util'

import { pinned } from './bridge.js'
import type { Client } from './client.js'
import type { Guard } from './guard.js'
import type { TracedGuard } from './hold-trace.js'
import type { LossKnowledge } from './loss-knowledge.js'

/** Captured at load time, so that fake timers in tests do not replace it. */
const { setTimeout } = timers

/** @internal The state that all guards of one lock share. {@link Guard.reenter} creates more than one. */
export interface Shared {
  /** The number of open guards. */
  guards: number
  /** The number of open guards that belong to promises of {@link Guard.keepUntil}. */
  keptGuards: number
  /** True if the last other guard has ended without completing the job. Those guards must then not record it. */
  isUndone?: boolean
  /** See {@link Guard.requireAlso}. */
  other?: Guard
  /** The first error of a promise of {@link Guard.keepUntil}, other than a repeat of the whole job. */
  keptError?: Error
  readonly knowledge: LossKnowledge
  /** See {@link Guard.withMark}. */
  hasTicket?: true
  isRunOnce?: true
}

/** @internal Returns the guards of `client` that wait for the loss of their lock. */
export function pinnedGuardsOf(client: Client): Guard[] {
  return [...pinned.values()]
    .map(({ listener }) => listener as Guard)
    .filter((guard) => guard.client === client)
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
