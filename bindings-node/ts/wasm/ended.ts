import type { Failure } from '../../native/index.js'

/** What objects answer at once whose engine has ended or is out of reach; all else is answered by the failure. */
const ANSWERS: Readonly<Record<string, unknown>> = {
  isHeld: false,
  remainingMs: 0,
  loss: 'closed',
  isLeader: false,
  fencingToken: null,
  isAdopted: false,
  isOnce: false,
  resources: [],
  slots: [],
  mode: null,
  value: '',
}

/** A failure that no engine has worded. */
export function failureOf(code: string, message: string): Failure {
  return {
    code,
    isRetryable: false,
    message,
    field: null,
    argument: null,
    resource: null,
    operation: null,
    attempts: 0,
    elapsedMs: 0,
    outcomes: [],
    ticketState: null,
  }
}

export function engineEnded(why: string): Failure {
  const message = `the engine has ended, and with it all locks of its clients; make new ones (${why})`
  return failureOf('QUORLOCK_INTERNAL', message)
}

export function afterEnd(method: string, failure: Failure): unknown {
  if (method in ANSWERS) return ANSWERS[method]
  return method === 'check' ? { ...failure, code: 'QUORLOCK_LEASE_LOST' } : failure
}
