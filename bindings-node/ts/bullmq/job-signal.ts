/** Combines the signals that can abort a job. */

import { markAsForwarder } from '../signal-use.js'

/** The signal that a job's work receives. */
export interface JobSignal {
  readonly signal: AbortSignal
  /** Stops calling `onLoss`, and removes the listener from BullMQ's signal, which may outlive the job. */
  readonly close: () => void
}

/**
 * Returns a signal that is aborted when a lock is lost or the job is cancelled. `AbortSignal.any` is not used, because
 * Node.js 20 never garbage-collects such a signal if it has a listener.
 */
export function jobSignal(
  losses: readonly AbortSignal[],
  cancelled: AbortSignal | undefined,
  onLoss: () => void,
): JobSignal {
  const controller = new AbortController()
  const sources = cancelled === undefined ? losses : [...losses, cancelled]
  let isOpen = true
  const onAbort = ({ target }: Event): void => {
    controller.abort((target as AbortSignal).reason)
    if (isOpen && target !== cancelled) onLoss()
  }
  markAsForwarder(onAbort, controller.signal)
  for (const source of sources) {
    if (source.aborted) controller.abort(source.reason)
    else source.addEventListener('abort', onAbort)
  }
  const close = (): void => {
    isOpen = false
    cancelled?.removeEventListener('abort', onAbort)
  }
  return { signal: controller.signal, close }
}
