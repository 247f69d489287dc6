import type { LockEvent } from 'quorlock'

import { emit } from './emit.js'

/** Returns the order in a name such as `payment:ORDER:ATTEMPT`. */
const order = (resource: string): string => resource.split(':')[1] ?? ''

/** The orders whose payment lock was unavailable in their current delivery. */
export const unavailable = new Set<string>()

/** Reports the publisher's lock events to the demo. */
export function emitPublisherEvent({ kind, resource, spanMs }: LockEvent): void {
  if (kind === 'acquired') emit('locked', order(resource), { wait_ms: spanMs })
  if (kind === 'detached') emit('scheduled', order(resource))
  // The payment is already done, or the send failed.
  if (kind === 'released') emit('released', order(resource))
}

/** Reports a processor's lock events to the demo. */
export function emitProcessorEvent({ kind, resource, detail, spanMs }: LockEvent): void {
  // Ignore the events of the customers' permits.
  if (!resource.startsWith('payment:')) return
  const of = order(resource)
  if (kind === 'failed' || kind === 'contended') {
    unavailable.add(of)
  } else if (kind === 'acquired') {
    emit('refused', of, { why: 'the ticket expired' })
    emit('reacquired', of, { wait_ms: spanMs })
  } else if (kind === 'adopted') {
    emit('adopted', of, { wait_ms: spanMs })
  } else if (kind === 'released' || kind === 'detached') {
    // A detach here means that the job failed. The job keeps the lock until its next attempt.
    emit('released', of)
  } else if (kind === 'lost') {
    emit('lost', of, { how: `detected by the guard's abort signal: ${detail}` })
  }
}
