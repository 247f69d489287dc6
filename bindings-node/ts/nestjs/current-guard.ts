/**
 * Tracks which locks the current async call chain holds.
 *
 * This provides `currentGuard()`, and lets a nested `@Locked()` call detect that it would wait for its own caller.
 */

import { AsyncLocalStorage } from 'node:async_hooks'

import type { Client } from '../client.js'
import { NotHeldError } from '../errors.js'
import type { Guard } from '../guard.js'
import { identityOf } from '../identity.js'

/** The locked calls that enclose the current code, innermost last. */
const enclosingHolders = new AsyncLocalStorage<readonly Holder[]>()

let lastId = 0

/** A call of a `@Locked()` method. */
export interface MethodCall {
  readonly self: unknown
  readonly property: string | symbol
  /** The undecorated method. */
  readonly method: unknown
}

/** A running call or job that holds a lock. */
export class Holder {
  readonly guard: Guard
  /** The method that holds the lock, used to detect recursion and `super` calls. `undefined` for a job. */
  readonly methodCall: MethodCall | undefined
  /** A unique function name that identifies this call in async stack traces. */
  readonly frameName = `quorlock#${++lastId}`
  readonly #chain: readonly Holder[]

  constructor(guard: Guard, methodCall?: MethodCall) {
    this.guard = guard
    this.methodCall = methodCall
    // Drop finished callers. A call that schedules its own successor would otherwise grow the list without limit.
    const others = (enclosingHolders.getStore() ?? []).filter((holder) => holder.guard.leftMs > 0)
    this.#chain = [...others, this]
  }

  /** Runs the function `part`. Inside it, `currentGuard()` returns this holder's guard. */
  readonly within = <R>(part: () => R): R => enclosingHolders.run(this.#chain, part)

  /**
   * Wraps `work` in a function with a unique name. That name appears in the async stack trace of every call that `work`
   * awaits.
   */
  withFrameName<T>(work: () => T | PromiseLike<T>): () => Promise<T> {
    return Object.defineProperty(async () => await work(), 'name', { value: this.frameName })
  }
}

/**
 * Returns the guard of the innermost `@Locked()` method or locked job. It also works in any function that they call.
 *
 * ```ts
 * const { fencingToken, signal } = currentGuard()
 * await store.write(order, fencingToken, { signal })
 * ```
 *
 * @throws {NotHeldError} if called outside a `@Locked()` method or locked job
 */
export function currentGuard(): Guard {
  const holder = enclosingHolders.getStore()?.at(-1)
  if (holder === undefined) {
    throw new NotHeldError(
      'currentGuard() found no lock. Call it inside a @Locked() method or a locked job.',
      {
        code: 'QUORLOCK_NOT_HELD',
        operation: 'current_guard',
      },
    )
  }
  return holder.guard
}

/** The type of a lock. Locks of different types are independent, even if they have the same name. */
export type Kind = 'mutex' | 'semaphore' | 'rwlock'

/** Returns the enclosing calls that already hold any of `names`. */
export function holdersOf(client: Client, kind: Kind, names: readonly string[]): Holder[] {
  return (enclosingHolders.getStore() ?? []).filter(({ guard }) => {
    if (identityOf(guard.client) !== identityOf(client)) return false
    if (kindOf(guard) !== kind || guard.leftMs === 0) return false
    return guard.resources.some((name) => names.includes(name))
  })
}

function kindOf(guard: Guard): Kind {
  if (guard.mode !== null) return 'rwlock'
  return guard.slots.length > 0 ? 'semaphore' : 'mutex'
}

/**
 * Returns true if one of `holders` is directly or indirectly awaiting the code that calls this function. The check uses
 * V8's async stack trace, which exists only after that code has awaited something. Returns false for code compiled
 * without native async functions.
 */
export function isAwaitedBy(holders: readonly Holder[]): boolean {
  const frameNames = new Set<unknown>(holders.map(({ frameName }) => frameName))
  const { prepareStackTrace, stackTraceLimit } = Error
  const trace: { stack?: unknown } = {}
  try {
    Error.stackTraceLimit = Infinity
    Error.prepareStackTrace = (_, sites) =>
      sites.some((site) => frameNames.has(site.getFunctionName()))
    Error.captureStackTrace(trace)
    return trace.stack === true
  } finally {
    Error.prepareStackTrace = prepareStackTrace
    Error.stackTraceLimit = stackTraceLimit
  }
}
