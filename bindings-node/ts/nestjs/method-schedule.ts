/**
 * Runs a `@Scheduled()` method on demand, resumes its unfinished firings, and reads its last run.
 *
 * The method is called on its object, as its timer calls it, so that the decorators above `@Scheduled()` apply. The
 * requested firing passes through those decorators in an `AsyncLocalStorage`.
 */

import { AsyncLocalStorage } from 'node:async_hooks'

import { AbortError, invalid } from '../errors.js'
import { kind } from '../input.js'
import type { ScheduleRun } from '../schedule.js'
import { scheduledMethodsOf, type ScheduledMethod } from './scheduled-methods.js'
import { shutdownOf } from './shutdown.js'

/** The schedule of one `@Scheduled()` method. Get it from {@link scheduleOf}. */
export interface MethodSchedule<Args extends readonly unknown[], Result> {
  /**
   * Calls the method with `args` in addition to its planned firings, and resolves with its result. If the method is
   * running on any replica, waits for that run to end. See `Schedule.runNow()`.
   *
   * @throws {AbortError} if the application starts to shut down before the method starts
   */
  runNow(...args: Args): Promise<Result>
  /**
   * Calls the method with `args` for each unfinished firing, and resolves with the number of firings that it ran. A
   * shutdown cancels the call without an error. See `Schedule.resume()`.
   *
   * A method with a running `@Cron()` or `@Interval()` timer resumes automatically at startup. Call this method if you
   * start the timer yourself.
   */
  resume(...args: Args): Promise<number>
  /** Returns the method's most recent run on any replica, or `null` if there is none. See `Schedule.lastRun()`. */
  lastRun(): Promise<ScheduleRun | null>
}

/**
 * Returns the schedule of the `@Scheduled()` method `name` of `instance`. Does no I/O.
 *
 * ```ts
 * const report = scheduleOf(app.get(Tasks), 'writeReport')
 * await report.runNow()
 * console.log(await report.lastRun())
 * ```
 *
 * @throws {InvalidArgumentError} if `instance` has no such `@Scheduled()` method
 */
export function scheduleOf<
  Instance extends Record<Name, (...args: never[]) => unknown>,
  Name extends string | symbol,
>(
  instance: Instance,
  name: Name,
): MethodSchedule<Parameters<Instance[Name]> | [], Awaited<ReturnType<Instance[Name]>>> {
  // `[]` is the timer's argument list. It is needed because TypeScript cannot resolve `Parameters<this[Name]>`.
  type Result = Awaited<ReturnType<Instance[Name]>>
  const given: unknown = instance
  if (typeof given !== 'object' || given === null) {
    throw invalid('schedule_of.instance', `must be a provider's instance, but is ${kind(given)}`)
  }
  const method = [...scheduledMethodsOf(given)].find(({ property }) => property === name)
  if (method === undefined) {
    const label = `${given.constructor.name}.${String(name)}`
    throw invalid('schedule_of.name', `must name a @Scheduled() method, but ${label} is not one`)
  }
  return {
    runNow: (...args) =>
      callWith(given, { method, due: 'now', hasStarted: false }, args) as Promise<Result>,
    resume: (...args) => resume(given, method, (dueMs) => runFiring(given, method, dueMs, args)),
    lastRun: async () => method.scheduleOf(given).lastRun(),
  }
}

/** @internal A request to run another firing than the current one. */
export interface Request {
  readonly method: ScheduledMethod
  /** The time of the firing in Unix milliseconds, or `'now'` for a manual run. */
  readonly due: number | 'now'
  /** Set by `@Scheduled()` when the method's body starts. */
  hasStarted: boolean
}

const requests = new AsyncLocalStorage<Request | undefined>()

/** @internal Returns the request that caused the current call of `method`, if any. */
export function requestFor(method: ScheduledMethod): Request | undefined {
  const request = requests.getStore()
  return request?.method === method ? request : undefined
}

/** @internal Calls `work`, so that the current request does not apply to the calls that `work` makes. */
export function withoutRequest<T>(work: () => T): T {
  return requests.getStore() === undefined ? work() : requests.run(undefined, work)
}

/** @internal Calls `run` for each unfinished firing of `method`, and returns how many of the calls returned `true`. */
export async function resume(
  instance: object,
  method: ScheduledMethod,
  run: (dueMs: number) => Promise<boolean>,
): Promise<number> {
  const { signal } = shutdownOf(method.clientOf(instance))
  const listing = { isDone: false }
  try {
    return await method
      .scheduleOf(instance)
      .resumeWith({ terms: method.terms, signal }, (dueMs) => {
        listing.isDone = true
        return signal.aborted ? Promise.resolve(false) : run(dueMs)
      })
  } catch (error) {
    if (listing.isDone || !(error instanceof AbortError)) throw error
    return 0
  }
}

/** @internal Calls `method` for the firing `dueMs`, and returns whether this call ran the firing. */
export async function runFiring(
  instance: object,
  method: ScheduledMethod,
  dueMs: number,
  args: readonly unknown[],
): Promise<boolean> {
  const request = { method, due: dueMs, hasStarted: false }
  await callWith(instance, request, args)
  return request.hasStarted
}

async function callWith(
  instance: object,
  request: Request,
  args: readonly unknown[],
): Promise<unknown> {
  const outermost = Reflect.get(instance, request.method.property) as () => unknown
  return await requests.run(request, (): unknown => Reflect.apply(outermost, instance, args))
}
