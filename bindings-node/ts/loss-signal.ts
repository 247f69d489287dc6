/** Reports the loss of a lock, and keeps the event loop alive for code that waits for it. A held lock alone does not. */
import { AsyncResource } from 'node:async_hooks'
import { getEventListeners } from 'node:events'
import * as timers from 'node:timers'

/** Captured at load time, so that fake timers in tests do not replace them. */
const { setInterval, clearInterval } = timers

/** A listener keeps the process alive only for a lease that expires within this many milliseconds. */
const EXPIRES_SOON_MS = 5_000
const POLL_MS = 20

/** The members of a guard that this module reads. */
interface Lease {
  readonly isEnded: boolean
  readonly leftMs: number
  readonly engineLoss: unknown
}

/** Resolves when `signal` is aborted, or when the lease has ended without being lost. */
export function waitUntilEnded(lease: Lease, signal: AbortSignal): Promise<void> {
  return keepAliveWhile(() => !signal.aborted && isOpen(lease))
}

/** Returns a controller whose signal already exists. Node.js creates a signal when it is first read, which is slow. */
export function preparedController(): AbortController {
  const controller = new AbortController()
  Reflect.get(controller, 'signal')
  return controller
}

/** Reports the loss of one lock to listeners and to a signal. Unless it is prepared, the signal is created on demand. */
export class LossReporter {
  /** The async context of the first use. Listeners run in it. `AsyncLocalStorage.snapshot()` is many times slower. */
  readonly #context = new AsyncResource('QuorlockGuard')
  readonly #lease: Lease
  readonly #expiresSoon: boolean
  readonly #prepared: AbortController | undefined
  #controller: AbortController | undefined
  #listeners: Set<(reason: unknown) => void> | undefined
  #lost: { readonly reason: unknown } | undefined

  constructor(lease: Lease, remainingMs: number, prepared?: AbortController) {
    this.#lease = lease
    this.#prepared = prepared
    this.#expiresSoon = remainingMs <= EXPIRES_SOON_MS
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = this.#prepared ?? new AbortController()
      if (this.#lost !== undefined) this.#controller.abort(this.#lost.reason)
      else if (this.#expiresSoon) keepAliveForListeners(this.#lease, this.#controller.signal)
    }
    return this.#controller.signal
  }

  /** Calls `listener` after a later loss. Returns a function that removes the listener. */
  listen(listener: (reason: unknown) => void): () => void {
    const listeners = (this.#listeners ??= new Set()).add(listener)
    return () => listeners.delete(listener)
  }

  /** Calls `listener` after the loss, or now if it was reported. Keeps the process alive like a signal's listener. */
  watch(listener: (reason: unknown) => void): void {
    if (this.#lost !== undefined) {
      listener(this.#lost.reason)
      return
    }
    this.listen(listener)
    if (this.#expiresSoon)
      void keepAliveUntilRenewed(this.#lease, () => this.#lost === undefined && isOpen(this.#lease))
  }

  /** Reports the loss. Only the first call counts: after a simulated loss, the engine's notification is the second. */
  report(reasonOf: () => unknown): void {
    if (this.#lost !== undefined) return
    this.#context.runInAsyncScope(() => {
      const { reason } = (this.#lost = { reason: reasonOf() })
      this.#controller?.abort(reason)
      for (const listener of this.#listeners ?? []) listener(reason)
    })
  }
}

/**
 * Makes `abort` listeners of `signal` keep the process alive until the lease expires or is renewed. A process that
 * exits while it holds a renewed lock is therefore delayed by at most a third of the TTL.
 */
function keepAliveForListeners(lease: Lease, signal: AbortSignal): void {
  let isPolling = false
  const addListener = signal.addEventListener.bind(signal)
  const isWaiting = (): boolean =>
    !signal.aborted && isOpen(lease) && getEventListeners(signal, 'abort').length > 0
  const addEventListener = (...args: Parameters<EventTarget['addEventListener']>): void => {
    addListener(...args)
    if (isPolling) return
    isPolling = true
    void keepAliveUntilRenewed(lease, isWaiting).then(() => (isPolling = false))
  }
  Object.defineProperty(signal, 'addEventListener', {
    value: addEventListener,
    configurable: true,
    writable: true,
  })
}

function keepAliveUntilRenewed(lease: Lease, isWaiting: () => boolean): Promise<void> {
  let previousMs = lease.leftMs
  return keepAliveWhile(() => {
    const { leftMs } = lease
    const isRenewed = leftMs > previousMs
    previousMs = leftMs
    return !isRenewed && isWaiting()
  })
}

/** Returns false if no loss can be reported any more. The report follows shortly after `loss` is set. */
function isOpen(lease: Lease): boolean {
  return !lease.isEnded && (lease.leftMs > 0 || lease.engineLoss !== null)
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
