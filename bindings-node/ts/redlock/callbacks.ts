/** Supports the Node-style callbacks and Bluebird disposers that version 4 of the `redlock` package offers. */

/** Called once, with the error or with `null` and the result. */
export type Callback<T = void> = (error: unknown, result?: T) => void

/** The interface that `Promise.using(disposer, work)` accepts in any copy of Bluebird. */
export interface Disposer<T> {
  promise(): Promise<T>
  /** Returns the acquired resource, or `undefined` if there is none. */
  resource(): T | undefined
  tryDispose(): unknown
}

/**
 * Returns `callback` if it is a function, and otherwise `undefined`. For example, `work().then(lock.unlock.bind(lock))`
 * passes the result of `work` in place of a callback.
 */
export function callbackOf<F>(callback: F | undefined): F | undefined {
  return typeof callback === 'function' ? callback : undefined
}

/**
 * Returns `promise`, and calls `callback` when it settles. `callback` receives the promise's result only if
 * `isPassedOn` is true.
 */
export function withCallback<T>(
  promise: Promise<T>,
  callback: ((error: unknown, result?: never) => void) | undefined,
  isPassedOn = true,
): Promise<T> {
  // Attaching a handler would hide an unhandled rejection.
  if (callback === undefined) return promise
  promise.then(
    // The callback runs in a separate tick, so that its exceptions do not become rejections.
    (result) => {
      // Libraries such as `async.waterfall` count the arguments.
      if (isPassedOn) process.nextTick(callback, null, result)
      else process.nextTick(callback, null)
    },
    (error: unknown) => {
      process.nextTick(callback, error)
    },
  )
  return promise
}

/** Wraps `acquired` for Bluebird's `using`, which releases the resource by calling `dispose`. */
export function disposerOf<T>(
  acquired: Promise<T>,
  dispose: (resource: T) => unknown,
): Promise<Disposer<T>> {
  let resource: T | undefined
  acquired.then(
    (one) => (resource = one),
    // Bluebird's `using` reports the rejection, but attaches its handler later.
    () => undefined,
  )
  return Promise.resolve({
    promise: () => acquired,
    resource: () => resource,
    tryDispose: () => (resource === undefined ? undefined : dispose(resource)),
  })
}
