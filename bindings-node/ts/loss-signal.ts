/** Keeps the event loop alive for code that waits for the loss of a lock. A held lock alone does not. */
import { getEventListeners } from 'node:events'
import * as timers from 'node:timers'

/** Captured at load time, so that fake timers in tests do not replace them. */
const { setInterval, clearInterval } = timers

/** A listener keeps the process alive only for a lease that expires within this many milliseconds. */
export const EXPIRES_SOON_MS = 5_000
const POLL_MS = 20

/** The members of a guard that this module reads. */
interface Lease {
  readonly isEnded: boolean
  readonly remainingMs: number
  readonly loss: unknown
}

/** Resolves when `signal` is aborted, or when the lease has ended without being lost. */
export function waitUntilEnded(lease: Lease, signal: AbortSignal): Promise<void> {
  return keepAliveWhile(() => isOpen(lease, signal))
}

/**
 * Makes `abort` listeners of `signal` keep the process alive until the lease expires or is renewed. A process that
 * exits while it holds a renewed lock is therefore delayed by at most a third of the TTL.
 */
export function keepAliveForListeners(lease: Lease, signal: AbortSignal): void {
  let isPolling = false
  const addListener = signal.addEventListener.bind(signal)
  const addEventListener = (...args: Parameters<EventTarget['addEventListener']>): void => {
    addListener(...args)
    if (isPolling) return
    isPolling = true
    let previousMs = lease.remainingMs
    void keepAliveWhile(() => {
      const { remainingMs } = lease
      const isRenewed = remainingMs > previousMs
      previousMs = remainingMs
      isPolling =
        !isRenewed && isOpen(lease, signal) && getEventListeners(signal, 'abort').length > 0
      return isPolling
    })
  }
  Object.defineProperty(signal, 'addEventListener', {
    value: addEventListener,
    configurable: true,
    writable: true,
  })
}

/**
 * Returns true while `signal` may still be aborted. That happens shortly after `loss` is set, unless the guard is
 * released first.
 */
function isOpen(lease: Lease, signal: AbortSignal): boolean {
  return !signal.aborted && !lease.isEnded && (lease.remainingMs > 0 || lease.loss !== null)
}

/** Resolves once the lock of `guard` is released or has expired. Does not keep the process alive. */
export function waitUntilFreed(guard: { readonly msToDeadline: number }): Promise<void> {
  return new Promise((resolve) => {
    const timer = setInterval(() => {
      if (guard.msToDeadline > 0) return
      clearInterval(timer)
      resolve()
    }, POLL_MS).unref()
  })
}

function keepAliveWhile(isWaiting: () => boolean): Promise<void> {
  return new Promise((resolve) => {
    const timer = setInterval(() => {
      if (isWaiting()) return
      clearInterval(timer)
      resolve()
    }, POLL_MS)
  })
}
