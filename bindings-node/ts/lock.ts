/** Defines `Lock`, the base class with `acquire`, `tryAcquire` and `using` for every lock type. */

import type { NativeClient, NativeGuard, NativeLock } from '../native/index.js'
import { call } from './bridge.js'
import type { Client } from './client.js'
import { Result } from './deferred-results.js'
import { invalid } from './errors.js'
import { callToAcquire, guardOf, type Guard } from './guard.js'
import * as input from './input.js'
import { acquireCall, type AcquireCall, type AcquireOptions } from './options.js'
import { warnOnce } from './warnings.js'

/** Options of calls that run a function under a lock. */
export interface InspectOptions {
  /**
   * Whether the function's result is inspected for unfinished work, such as a stream. If `false`, the lock is released
   * when the function returns, unless it called `guard.keepUntil`. Default: `true`.
   */
  readonly inspectResult?: boolean | undefined
}

/** Separates `inspectResult` from the options for acquiring the lock. */
export function splitInspectOption<O extends object>(
  field: string,
  given: (O & InspectOptions) | undefined,
): [options: O | undefined, inspectResult: boolean | undefined] {
  const value: unknown = given
  if (typeof value !== 'object' || value === null || !('inspectResult' in value)) {
    return [given, undefined]
  }
  // A non-enumerable property hides the option from validation and keeps inherited options visible.
  const options = Object.create(value, { inspectResult: { value: undefined } }) as O
  return [options, input.optionalBoolean(`${field}.inspect_result`, value.inspectResult)]
}

/** A function that runs under a lock. `signal` is aborted if the lock is lost. */
export type Work<T> = (guard: Guard, signal: AbortSignal) => T | PromiseLike<T>

/**
 * Returns the options and the function of a call with the arguments `(work)` or `(options, work)`. Throws for
 * `(work, options)`, because those options would be silently ignored.
 */
export function workOf<O extends AcquireOptions, W extends (...args: never[]) => unknown>(
  field: string,
  first: O | W | undefined,
  second: W | undefined,
): [O | undefined, W] {
  if (typeof first !== 'function') return [first, input.callable(field, second)]
  if (second !== undefined)
    throw invalid(field, 'must be the last argument. Pass the options before it.')
  return [undefined, first]
}

/**
 * The base class of {@link Mutex}, {@link Multi}, {@link Semaphore} and {@link ModeLock}.
 *
 * A `Lock` only describes a lock, and a {@link Guard} represents a held one. Creating a `Lock` does no I/O, so you can
 * reuse it or create one for each call.
 */
export abstract class Lock<Options extends AcquireOptions> {
  readonly #native: NativeClient
  readonly #client: Client
  /** The name of a mutex, or the description of another lock. */
  readonly #lock: string | NativeLock
  readonly #resource: string

  /** @internal */
  constructor(native: NativeClient, client: Client, lock: string | NativeLock) {
    this.#native = native
    this.#client = client
    this.#lock = lock
    const name = typeof lock === 'string' ? lock : lock.name
    this.#resource = typeof name === 'string' ? name : name.join(', ')
  }

  /**
   * Acquires the lock, waiting for up to `waitMs`. Waiters in all processes are served in the order of their arrival.
   *
   * ```ts
   * const guard = await client.mutex('invoice:42').acquire({ waitMs: 5_000 })
   * try {
   *   await store.write(invoice, guard.fencingToken)
   * } finally {
   *   await guard.release()
   * }
   * ```
   *
   * @throws {LockTimeoutError} if the lock is still held after `waitMs`
   * @throws {LockContendedError} if the lock is held and `waitMs` is 0
   * @throws {QuorumUnavailableError} if too few nodes responded
   * @throws {AbortError} if `signal` is aborted first
   * @throws {InvalidArgumentError | ConfigError | ClientClosedError}
   */
  async acquire(options?: Options): Promise<Guard> {
    const guard = await this.#acquire('acquire', options)
    return guardOf(guard, this.#client, this.#resource)
  }

  /**
   * Acquires the lock without waiting. Returns `null` if it is not available. `waitMs` is ignored, with a warning.
   *
   * @throws {QuorumUnavailableError} if too few nodes responded
   * @throws {AbortError | InvalidArgumentError | ConfigError | ClientClosedError}
   */
  async tryAcquire(options?: Options): Promise<Guard | null> {
    const { terms, signal } = this.read(options)
    if ((terms?.waitMs ?? 0) > 0) {
      warnOnce(
        'QUORLOCK_OPTION_IGNORED',
        "waitMs is ignored by tryAcquire(), addLocked() and @Locked({ whenHeld: 'skip' }), which never wait. " +
          'Remove waitMs. To wait for the lock, call acquire({ waitMs }) and catch LockTimeoutError.',
      )
    }
    const guard = await callToAcquire<NativeGuard | undefined>(
      this.#client,
      (id) => {
        this.#native.tryAcquire(id, this.#lock, terms)
      },
      { signal, operation: 'try_acquire', resource: this.#resource },
    )
    return guard === undefined ? null : guardOf(guard, this.#client, this.#resource)
  }

  /**
   * Acquires the lock, runs `work`, and releases the lock when `work` returns or throws. The result or error of `work`
   * is passed through. `work` receives the guard, and a signal that is aborted if the lock is lost.
   *
   * If `work` returns unfinished work, such as a generator, a stream or a child process, the lock is held until
   * that work finishes. Start reading a returned generator or stream within 10 s, or Quorlock releases the lock. See
   * docs/guides/return-values.md.
   *
   * ```ts
   * const status = await client.mutex('sync').using(async (guard, signal) => {
   *   const response = await fetch(url, { signal })
   *   guard.check()
   *   return response.status
   * })
   * ```
   *
   * @throws {LeaseLostError} if the lock was lost before `work` returned
   * @throws the same errors as {@link Lock.acquire}
   */
  using<T>(work: Work<T>): Promise<T>
  using<T>(options: (Options & InspectOptions) | undefined, work: Work<T>): Promise<T>
  async using<T>(
    first: (Options & InspectOptions) | Work<T> | undefined,
    second?: Work<T>,
  ): Promise<T> {
    const [given, work] = workOf<Options & InspectOptions, Work<T>>('using.work', first, second)
    const [options, inspectResult] = splitInspectOption('using', given)
    const native = await this.#acquire('using', options)
    const guard = guardOf(native, this.#client, this.#resource)
    return hold(guard, () => work(guard, guard.signal), { inspectResult })
  }

  /** @internal Acquires like `acquire`, but does not count in `stats().waiting` or as a timeout. */
  async acquireInBackground(options: Options): Promise<Guard> {
    const guard = await this.#acquire('acquire', options, 'acquireInBackground')
    return guardOf(guard, this.#client, this.#resource)
  }

  /** @internal Adds `jobs` to the lock's backlog in listings for 6 s, replacing the last count of `worker`. */
  async reportParked(worker: number, jobs: number): Promise<void> {
    await call((id) => {
      this.#native.reportParked(id, this.#lock, worker, jobs)
    })
  }

  /** @internal */
  read(options: Options | undefined): AcquireCall {
    return acquireCall(options)
  }

  #acquire(
    operation: string,
    options: Options | undefined,
    method: 'acquire' | 'acquireInBackground' = 'acquire',
  ): Promise<NativeGuard> {
    const { terms, signal } = this.read(options)
    return callToAcquire(
      this.#client,
      (id) => {
        this.#native[method](id, this.#lock, terms)
      },
      { signal, operation, resource: this.#resource },
    )
  }
}

/** Options of {@link hold}. */
interface HoldOptions extends InspectOptions {
  /** The name that warnings about the result of `work` use for that function. Default: `using.work`. */
  readonly field?: string
  /**
   * Runs `part` in the async context that `work` needs. It wraps the call of `work`. If `work` returns a generator, it
   * also wraps the generator's body.
   */
  readonly within?: <R>(part: () => R) => R
}

/**
 * Runs `work` and then releases `guard`. Rejects with LeaseLostError if the lock was lost before `work` returned. An
 * adopted ticket is consumed only if the work succeeded.
 *
 * `work` can leave unfinished work behind, in its result or through `guard.keepUntil`. The lock is then released in the
 * background after the unfinished work has completed.
 */
export async function hold<T>(
  guard: Guard,
  work: () => T | PromiseLike<T>,
  { field = 'using.work', within = (part) => part(), inspectResult }: HoldOptions = {},
): Promise<T> {
  guard.client.onWork?.(guard)
  let result: Result<T>
  let isHeld: boolean
  try {
    result = await within(() => Result.of(work, { field, inspectResult }))
    // A guard that `work` released or detached is not held either, and that is not an error.
    isHeld = guard.isHeld
    if (!isHeld && guard.loss !== null) {
      if (result.deferred.size > 0) {
        // Stop the returned work now, because the engine's notification may not have arrived yet.
        guard.handleEvent()
        result.track(guard)
      }
      guard.check()
    }
  } catch (error) {
    await guard[Symbol.asyncDispose]()
    throw error
  }
  if ((result.deferred.size === 0 && !guard.hasKeptWork) || !isHeld) {
    await guard.release().catch(() => undefined)
    return result.value
  }
  return within(() => result.releaseLater(guard))
}
