/** Runs the engine's fence statements with the application's SQL function. */

import { inspect } from 'node:util'

import type { NativeFence, NativeFenceOptions, NativeGuard } from '../native/index.js'
import { SharedMap } from './copies.js'
import { recordRepeat } from './done-ids.js'
import { AlreadyDoneError, errorOf, invalid, LeaseLostError } from './errors.js'
import * as input from './input.js'
import type { LossKnowledge } from './loss-knowledge.js'
import { doneIdOf } from './names.js'
import { warnOnce } from './warnings.js'

/** Options of `Guard.fence()` and `Guard.fenceSync()`. */
export interface FenceOptions {
  /** The database's SQL dialect. Use `'mysql'` for MariaDB too. Default: `'postgresql'`, or `'sqlite'` for `fenceSync`. */
  readonly dialect?: 'postgresql' | 'mysql' | 'sqlite' | undefined
  /**
   * A job ID of at most 1,024 bytes to record in the same transaction, such as `charge:${orderId}`. Use an ID that is
   * the same for every attempt of the job, and pass it only to the job's last fence. An ID with a missing value, such as
   * `charge:undefined`, is rejected.
   */
  readonly done?: string | undefined
  /** A job ID to test without recording it, for example before a slow call. It cannot be combined with `done`. */
  readonly unlessDone?: string | undefined
  /**
   * Applies if a MySQL transaction reads a snapshot from before the previous holder's commit. `'strict'`, the default,
   * throws `LockContendedError` so that you retry the transaction. `'off'` does not check: use it if you read with
   * `FOR UPDATE`.
   */
  readonly snapshot?: 'strict' | 'off' | undefined
}

const FENCE_OPTIONS: ReadonlySet<string> = new Set(['dialect', 'done', 'unlessDone', 'snapshot'])

/** The number of errors that are read from a chain of causes. */
const CAUSES_MAX = 5

/** The engine's code for a failure that the application must handle as usual, such as a deadlock. */
const UNEXPLAINED = 'QUORLOCK_CANCELLED'

/** @internal The problem of a fence whose promise was never used. */
export const NOT_AWAITED =
  'was not awaited, so the transaction was not fenced, and may have committed. Use "await guard.fence(...)", or fenceSync() with a synchronous driver'

const UNDEFINED_ID =
  "a fence's option done is undefined, so the job is not recorded and a duplicate runs again. If that is intended, omit the option."

/** The member of a guard that this module uses. */
interface Fenced {
  readonly knowledge: LossKnowledge
}

type Execute = (sql: string) => unknown
type Outcome = { cause: unknown } | undefined
type Statements = Generator<string, void, Outcome>

/** The locks that one fence checks: the guard's lock, and the second lock of a job. */
type Locks = readonly [own: NativeGuard, other: NativeGuard | undefined]

/** The number of each guard's fences that nothing has awaited yet. */
const unawaited = new SharedMap<object, number>('unawaitedFences')

/** A promise that reports its first use. `await` calls `then` on a subclass of `Promise`. */
class ObservedPromise extends Promise<void> {
  onUse: (() => void) | undefined

  static override get [Symbol.species](): PromiseConstructor {
    return Promise
  }

  override then<A = void, B = never>(
    ...handlers: Parameters<Promise<void>['then']>
  ): Promise<A | B> {
    this.onUse?.()
    this.onUse = undefined
    return super.then(...handlers) as Promise<A | B>
  }
}

/**
 * @internal Implements `Guard.fence()`. Only the first statement, which records nothing, runs before the promise is
 * used. Without `await`, the others could run after the transaction has ended.
 */
export function runFence(
  guard: Fenced,
  locks: Locks,
  execute: Execute,
  options: FenceOptions | undefined,
): Promise<void> {
  let onUse: (() => void) | undefined
  const used = new Promise<void>((resolve) => (onUse = resolve))
  const run = async (): Promise<void> => {
    const statements = notingLoss(guard, statementsOf(locks, execute, options, 'postgresql'))
    let step = statements.next()
    unawaited.set(guard, (unawaited.get(guard) ?? 0) + 1)
    const counted = used.then(() => {
      unawaited.set(guard, (unawaited.get(guard) ?? 1) - 1)
    })
    while (step.done !== true) {
      let result: unknown
      let outcome: Outcome
      try {
        result = execute(step.value)
        await result
      } catch (cause) {
        outcome = { cause }
      }
      await counted
      // Only SQLite has synchronous drivers. With other drivers, a rejected token would go unnoticed.
      if (outcome === undefined && !isPromise(result) && options?.dialect !== 'sqlite') {
        const problem = "must return the query's promise, as in (sql) => tx.query(sql)"
        throw invalid('fence.execute', problem)
      }
      step = statements.next(outcome)
    }
  }
  const promise = new ObservedPromise((resolve) => {
    resolve(run())
  })
  promise.onUse = onUse
  return promise
}

/** @internal Implements `Guard.fenceSync()`. */
export function runFenceSync(
  guard: Fenced,
  locks: Locks,
  execute: Execute,
  options: FenceOptions | undefined,
): void {
  const statements = notingLoss(guard, statementsOf(locks, execute, options, 'sqlite'))
  for (let step = statements.next(); step.done !== true;) {
    let result: unknown
    let outcome: Outcome
    try {
      result = execute(step.value)
    } catch (cause) {
      outcome = { cause }
    }
    if (isPromise(result)) {
      const problem =
        'returned a promise, which fenceSync() cannot wait for. Use "await guard.fence(...)"'
      throw invalid('fence.execute', problem)
    }
    step = statements.next(outcome)
  }
}

/** @internal Returns true if a fence of `guard` has not been awaited. */
export function hasUnawaitedFence(guard: object | null): boolean {
  return guard !== null && (unawaited.get(guard) ?? 0) > 0
}

/** @internal Emits a warning if a fence of `guard` has not been awaited. */
export function warnOfUnawaitedFence(guard: { readonly resource: string }): void {
  if (!hasUnawaitedFence(guard)) return
  const message = `the fence of ${inspect(guard.resource)} ${NOT_AWAITED}.`
  process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_FENCE' })
}

/** @internal Throws if the work that held `guard` has not awaited a fence. */
export function rejectUnawaitedFence(guard: object | null): void {
  if (hasUnawaitedFence(guard)) throw invalid('fence', NOT_AWAITED)
}

/** Yields `statements`, and notes if the fence reports a loss. A fence that succeeds reveals nothing. */
function* notingLoss(guard: Fenced, statements: Statements): Statements {
  try {
    yield* statements
  } catch (error) {
    if (error instanceof LeaseLostError) guard.knowledge.note()
    throw error
  }
}

/** Yields the statements to run, and receives the failure of each. Throws the fence's error. */
function* statementsOf(
  [own, other]: Locks,
  execute: Execute,
  options: FenceOptions | undefined,
  defaultDialect: string,
): Statements {
  input.callable('fence.execute', execute)
  const given = input.options('fence', options, FENCE_OPTIONS)
  const { dialect = defaultDialect } = given
  const common = {
    dialect: input.string('fence.dialect', dialect),
    snapshot: input.optionalString('fence.snapshot', given.snapshot),
  }
  const done = doneIdOf('fence.done', given.done)
  const unlessDone = doneIdOf('fence.unless_done', given.unlessDone)
  if ('done' in given && done === undefined && unlessDone === undefined)
    warnOnce('QUORLOCK_FENCE', UNDEFINED_ID)
  const included = other === undefined ? undefined : start(other, common)
  const fence = start(own, { ...common, done, unlessDone })
  if (included !== undefined) fence.include(included)
  let latest: Outcome
  let next = fence.nextStatement()
  while (typeof next === 'string' && next !== '') {
    const outcome = yield next
    latest = outcome ?? latest
    next = fence.nextStatement(outcome === undefined ? undefined : describe(outcome.cause))
  }
  if (typeof next === 'string') return
  if (next.code === UNEXPLAINED) throw latest?.cause
  const error = errorOf(next, latest)
  if (error instanceof AlreadyDoneError) recordRepeat(error, done ?? unlessDone ?? '')
  throw error
}

function start(native: NativeGuard, options: NativeFenceOptions): NativeFence {
  const fence = native.startFence(options)
  if ('code' in fence) throw errorOf(fence, { loss: native.loss() })
  return fence
}

function isPromise(value: unknown): boolean {
  return typeof (value as Partial<PromiseLike<unknown>> | null)?.then === 'function'
}

/** Returns the messages and codes of `error` and of the errors that it wraps, one on each line. */
function describe(error: unknown, depth = 1): string {
  if (typeof error !== 'object' || error === null) return String(error)
  const { message, code, errno, cause } = error as Record<string, unknown>
  const inner = cause === undefined || depth === CAUSES_MAX ? '' : describe(cause, depth + 1)
  return [message, code, errno, inner].map(String).join('\n').toWellFormed()
}
