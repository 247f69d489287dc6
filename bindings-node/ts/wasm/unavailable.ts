/**
 * Supplies the results of calls to a WebAssembly engine that has crashed or belongs to another Cloudflare request.
 *
 * Getters such as `guard.isHeld` must not throw, so they return the values of a lost lock. All other calls fail.
 */

import type { Failure } from '../../native/index.js'

/** The results of synchronous getters if the engine is unavailable. */
const GETTER_DEFAULTS: Readonly<Record<string, unknown>> = {
  isHeld: false,
  remainingMs: 0,
  watchLoss: 0,
  msToDeadline: 0,
  retain: null,
  loss: 'closed',
  isClosing: true,
  isLeader: false,
  fencingToken: null,
  isAdopted: false,
  isOnce: false,
  resources: [],
  slots: [],
  mode: null,
  value: '',
}

/** Builds a `Failure` in JavaScript, for errors that do not come from the engine. */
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

export function engineStopped(reason: string): Failure {
  const message =
    `Quorlock's WebAssembly engine has stopped (${reason}), so all locks of its clients are lost. ` +
    'Create new clients.'
  return failureOf('QUORLOCK_INTERNAL', message)
}

/** Returns the result of calling `method` on an engine that is unavailable because of `failure`. */
export function unavailableResult(method: string, failure: Failure): unknown {
  if (method in GETTER_DEFAULTS) return GETTER_DEFAULTS[method]
  const checksLock = method === 'check' || method === 'startFence'
  return checksLock ? { ...failure, code: 'QUORLOCK_LEASE_LOST' } : failure
}
