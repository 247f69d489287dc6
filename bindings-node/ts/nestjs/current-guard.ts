import { AsyncLocalStorage } from 'node:async_hooks'

import type { Client } from '../client.js'
import { NotHeldError } from '../errors.js'
import type { Guard } from '../guard.js'

/** The work that led here, the innermost last. */
const held = new AsyncLocalStorage<readonly Holder[]>()

let last = 0

/** A call of a `@Locked()` method. */
export interface Doer {
  readonly self: unknown
  readonly property: string | symbol
  /** The undecorated method. */
  readonly method: unknown
}

/** Work under a lock. */
export class Holder {
  readonly guard: Guard
  /** The method that holds the lock, used to detect recursion and `super` calls. `undefined` for a job. */
  readonly doer: Doer | undefined
  /** The name of the work's function in stacks, which no other has. */
  readonly mark = `quorlock#${++last}`
  readonly #led: readonly Holder[]

  constructor(guard: Guard, doer?: Doer) {
    this.guard = guard
    this.doer = doer
    // Work that nobody waits for may start the next of its kind, and so on for ever.
    const others = (held.getStore() ?? []).filter((holder) => holder.guard.isHeld)
    this.#led = [...others, this]
  }

  /** Runs a part of the work, with its guard as the current one. */
  readonly within = <R>(part: () => R): R => held.run(this.#led, part)

  /** `work`, to be seen in the stacks of whatever it waits for. */
  marked<T>(work: () => T | PromiseLike<T>): () => Promise<T> {
    return Object.defineProperty(async () => await work(), 'name', { value: this.mark })
  }
}

/**
 * The guard of the innermost `@Locked()` method or locked job that led here, also in what it calls:
 * its fencing token for every write, its signal for whatever can be aborted.
 *
 * @throws {NotHeldError} outside of one
 */
export function currentGuard(): Guard {
  const holder = held.getStore()?.at(-1)
  if (holder === undefined) {
    throw new NotHeldError(
      'no lock is held here: call it from a @Locked() method or a locked job',
      {
        code: 'QUORLOCK_NOT_HELD',
        operation: 'current_guard',
      },
    )
  }
  return holder.guard
}

/** Locks of one name are apart where their kinds are. */
export type Kind = 'mutex' | 'semaphore' | 'rwlock'

/** The work that led here and holds one of `names` already. */
export function holdersOf(client: Client, kind: Kind, names: readonly string[]): Holder[] {
  return (held.getStore() ?? []).filter(({ guard }) => {
    if (guard.client !== client || kindOf(guard) !== kind || !guard.isHeld) return false
    return guard.resources.some((name) => names.includes(name))
  })
}

function kindOf(guard: Guard): Kind {
  if (guard.mode !== null) return 'rwlock'
  return guard.slots.length > 0 ? 'semaphore' : 'mutex'
}

/**
 * True where one of `holders` waits for the caller, who must have been suspended before. V8 tells in the stack who
 * waits for an async function, over any number of them. Where it cannot tell, as with code compiled for targets
 * without async functions, nobody seems to wait.
 */
export function isAwaitedBy(holders: readonly Holder[]): boolean {
  const marks = new Set<unknown>(holders.map(({ mark }) => mark))
  const { prepareStackTrace, stackTraceLimit } = Error
  const trace: { stack?: unknown } = {}
  try {
    Error.stackTraceLimit = Infinity
    Error.prepareStackTrace = (_, sites) => sites.some((site) => marks.has(site.getFunctionName()))
    Error.captureStackTrace(trace)
    return trace.stack === true
  } finally {
    Error.prepareStackTrace = prepareStackTrace
    Error.stackTraceLimit = stackTraceLimit
  }
}
