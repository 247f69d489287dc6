/** Defines the hooks through which `quorlock/opentelemetry` traces acquiring and holding a lock. */

import type { NativeGuard } from '../native/index.js'
import { call, type Abortable } from './bridge.js'
import type { Client } from './client.js'

/** @internal How a guard has ended. */
export type Outcome = 'released' | 'abandoned' | 'detached'

/** @internal The span of a held lock, which all guards of the lock share. */
export interface HoldTrace {
  add(guard: TracedGuard): void
  end(guard: TracedGuard, outcome: Outcome): void
}

/** @internal A guard from the engine. `quorlock/opentelemetry` sets `trace` if it records a span for the lock. */
export type TracedGuard = NativeGuard & { trace?: HoldTrace }

/** @internal Starts a call that acquires or adopts a lock, with spans if `client` is traced. */
export function callToAcquire<T>(
  client: Client,
  start: (id: number) => void,
  abortable: Abortable,
): Promise<T> {
  return (client.tracedCall ?? call)(start, abortable)
}
