import type { LockEvent } from 'quorlock'

import { emit } from './emit.js'

const order = (resource: string): string => resource.replace('payment:', '')

/** The orders whose payment lock was unavailable in their current delivery. */
export const unavailable = new Set<string>()

/** Reports the publisher's lock events to the demo. */
export function emitPublisherEvent({ kind, resource, spanMs }: LockEvent): void {
  if (kind === 'acquired') emit('locked', order(resource), { wait_ms: spanMs })
  if (kind === 'detached') emit('scheduled', order(resource))
  // The handoff failed. The client receives an error and retries.
  if (kind === 'released') emit('released', order(resource))
  if (kind === 'contended') emit('duplicate', order(resource))
}

/** Returns a listener that reports a processor's lock events to the demo. */
export function processorEvents(): (event: LockEvent) => void {
  // If a ticket expired, the worker acquires a new lock, detaches it to the same job and adopts it.
  const reacquired = new Set<string>()
  return ({ kind, resource, detail, spanMs }) => {
    // Ignore the events of the customers' permits.
    if (!resource.startsWith('payment:')) return
    const of = order(resource)
    if (kind === 'failed' || kind === 'contended') {
      unavailable.add(of)
    } else if (kind === 'acquired') {
      reacquired.add(of)
      emit('refused', of, { why: 'the ticket expired' })
      emit('reacquired', of, { wait_ms: spanMs })
    } else if (kind === 'adopted' && !reacquired.delete(of)) {
      emit('adopted', of, { wait_ms: spanMs })
    } else if (kind === 'released' || (kind === 'detached' && !reacquired.has(of))) {
      // A detach here means that the job failed. The job keeps the lock until its next attempt.
      emit('released', of)
    } else if (kind === 'lost') {
      emit('lost', of, { how: `detected by the guard's abort signal: ${detail}` })
    }
  }
}
