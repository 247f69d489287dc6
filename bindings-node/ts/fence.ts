/** Runs the engine's fence statements with the application's SQL function. */

import type { NativeGuard } from '../native/index.js'
import { errorOf, invalid } from './errors.js'
import * as input from './input.js'

/** Options of `Guard.fence()`. */
export interface FenceOptions {
  /** The database's SQL dialect. Use `'mysql'` for MariaDB too. Default: `'postgresql'`. */
  readonly dialect?: 'postgresql' | 'mysql' | 'sqlite' | undefined
  /**
   * A job ID of at most 1,024 bytes to record in the same transaction, such as `charge:${orderId}`. Use an ID that is
   * the same for every attempt of the job, and pass it only to the job's last fence.
   */
  readonly done?: string | undefined
}

const FENCE_OPTIONS: ReadonlySet<string> = new Set(['dialect', 'done'])

/** The number of errors that are read from a chain of causes. */
const CAUSES_MAX = 5

/** The second lock of a job. */
interface Fenced {
  fence(execute: (sql: string) => unknown, options: FenceOptions): Promise<void>
}

/** @internal Implements `Guard.fence()`. `other` is checked first, and `done` is recorded only once. */
export async function runFence(
  native: NativeGuard,
  execute: (sql: string) => unknown,
  options: FenceOptions | undefined,
  other: Fenced | undefined,
): Promise<void> {
  input.callable('fence.execute', execute)
  const { dialect = 'postgresql', done } = input.options('fence', options, FENCE_OPTIONS)
  const statements = native.fenceStatements(
    input.string('fence.dialect', dialect),
    input.optionalString('fence.done', done),
  )
  if (!Array.isArray(statements)) throw errorOf(statements, { loss: native.loss() })
  if (other !== undefined) await other.fence(execute, { dialect })
  for (const statement of statements) {
    let result: unknown
    try {
      result = execute(statement)
      await result
    } catch (cause) {
      const failure = native.fenceError(statement, describe(cause))
      throw failure === null ? cause : errorOf(failure, { cause })
    }
    // Only SQLite has synchronous drivers. With other drivers, a rejected token would go unnoticed.
    const isPromise = typeof (result as Partial<PromiseLike<unknown>> | null)?.then === 'function'
    if (!isPromise && dialect !== 'sqlite') {
      throw invalid(
        'fence.execute',
        "must return the query's promise, as in (sql) => tx.query(sql)",
      )
    }
  }
}

/** Returns the messages and codes of `error` and of the errors that it wraps. */
function describe(error: unknown, depth = 1): string {
  if (typeof error !== 'object' || error === null) return String(error)
  const { message, code, cause } = error as Record<string, unknown>
  const inner = cause === undefined || depth === CAUSES_MAX ? '' : describe(cause, depth + 1)
  return [message, code, inner].map(String).join('\n').toWellFormed()
}
