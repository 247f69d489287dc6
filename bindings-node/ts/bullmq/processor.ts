import { setTimeout as later } from 'node:timers/promises'

import { UnrecoverableError, type Job } from 'bullmq'

import type { Client } from '../client.js'
import { rejectGeneratorFunction, runToCompletion } from '../deferred-results.js'
import {
  ClientClosedError,
  ConfigError,
  InvalidArgumentError,
  invalid,
  LockContendedError,
  LockTimeoutError,
  NotHeldError,
  QuorumUnavailableError,
} from '../errors.js'
import type { Guard } from '../guard.js'
import * as input from '../input.js'
import { hold, type AcquireOptions, type Lock } from '../lock.js'
import { madeName } from '../names.js'
import { Ticket } from '../ticket.js'
import {
  freshLock,
  isLocked,
  LATE_MS,
  TICKET_MS_MAX,
  withTicket,
  type JobLock,
  type Locked,
} from './locked-data.js'
import {
  countsStarts,
  isClosing,
  isOrdinary,
  redeliveryMsOf,
  refresh,
  restAfter,
} from './next-try.js'
import { checkClient } from './arguments.js'
import { saveData } from './delivery.js'
import { followKey, hasKeyChanged, markKeyed } from './key-change.js'
import { note, warn } from './log.js'
import { canRequeue, requeue, retryDelayMs } from './requeue.js'
import { storable } from './result.js'
import { bind, disown, isCopied, isFirstDelivery, lostLock, noLock } from './own-lock.js'

/** A job's work. `signal` is aborted when the lock is lost, or BullMQ cancels the job. */
export type LockedWork<T, R, G extends Guard | null = Guard> = (
  job: Job<Locked<T>, R>,
  guard: G,
  signal: AbortSignal,
) => Promise<R>

/** How a job's lock is taken over. */
export interface LockedProcessorOptions {
  /**
   * The terms of the lease, as for `client.adopt`. With a `waitMs` a job waits so long in its worker for a lock that
   * somebody else has, in the order in which the jobs have begun, before it is put off.
   */
  readonly acquire?: Omit<AcquireOptions, 'signal'> | undefined
  /**
   * What to do where the ticket has run out, because the job waited longer than the `ttlMs` of its
   * publication or its last worker died: lock afresh and do the work, or fail the job for good, with an
   * UnrecoverableError whose `cause` is the NotHeldError; no retry helps then. `acquire` by default.
   */
  readonly whenExpired?: 'acquire' | 'fail' | undefined
  /**
   * A fixed delay, in milliseconds, before a job whose lock is busy is retried. By default, the delay starts at about
   * 50 ms, doubles up to about 1 s, and has random jitter.
   */
  readonly busyMs?: number | undefined
  /**
   * Whether the job waits for unfinished work in its result, such as a child process. If `false`, the job completes when
   * `work` has returned and the promises given to `guard.keepUntil` have resolved. Default: `true`.
   */
  readonly inspectResult?: boolean | undefined
  /**
   * What to do with a job that was published without a lock, as those that were in the queue before locks were
   * introduced, and those of a schedule: `lock` has it lock what `key` names, `fail` fails it. `lock` where there is a
   * `key`, else `fail`. See {@link UnlockedProcessorOptions} for `run`.
   */
  readonly whenUnlocked?: 'lock' | 'fail' | undefined
  /**
   * Returns the lock name for a job, as its publisher would name it. A job that was published without a lock acquires
   * this name. If a job changes its data so that the name changes, its next attempt acquires the new name.
   */
  readonly key?: ((job: Job) => string) | undefined
}

/** How a job's lock is taken over, in a queue in which some jobs run without one. */
export interface UnlockedProcessorOptions extends Omit<
  LockedProcessorOptions,
  'whenUnlocked' | 'key'
> {
  /** A job that was published without a lock is done without one: its work gets `null` for the guard. */
  readonly whenUnlocked: 'run'
}

/** A BullMQ processor; it needs all three arguments to be told of a cancelled job. */
export type LockedProcessor<T, R> = (
  job: Job<Locked<T>, R>,
  token?: string,
  signal?: AbortSignal,
) => Promise<R | undefined>

const PROCESSOR_OPTIONS: ReadonlySet<string> = new Set([
  'acquire',
  'whenExpired',
  'busyMs',
  'inspectResult',
  'whenUnlocked',
  'key',
])

/** What to do about a ticket that has run out. */
const EXPIRED = "; publish with a longer ttlMs, or process with whenExpired: 'acquire'"

/** What to do about a ticket that has time left. */
const UNKNOWN =
  "the lock servers do not know the job's lock, although its time is not up: its worker needs the nodes and the " +
  'keyPrefix of its publisher; else the lock was given back, or the servers have lost their data'

/** How far the clocks of publisher and worker may be apart. */
const SKEW_MS = 1_000

/**
 * A processor for `new Worker(queue, processor)` that takes a job's lock over, keeps it renewed while
 * `work` runs, and gives it back.
 *
 * - Delivered again after the work was done: nothing is done, which the job's log says. The job completes with its
 *   earlier result where BullMQ still has that, else with `undefined`.
 * - Delivered again while another worker is at it: the job is put off and looked at later; where BullMQ counts how
 *   often a job is started (`maxStartedAttempts`), it waits in its worker instead.
 * - Too few nodes answer, or they refuse the login: the job is put off in the same way, and the process warned.
 * - A newer version has published it, with a ticket that this one cannot read: the job is put off in the same way, for a
 *   worker that is upgraded.
 * - The lock is lost while `work` runs: `signal` is aborted, the job's log says so, and the job fails
 *   with LeaseLostError where `work` returns all the same.
 * - The client is closed before or while `work` runs, as when its process shuts down: another worker does the job.
 * - The ticket ran out while the job waited: the lock is taken afresh, unless `whenExpired` is `fail`.
 * - `work` throws: that very error fails the job. Where BullMQ will try again the lock stays with the
 *   job until that try is due, and for the `ttlMs` of its publication after that; else it is given back.
 * - `work` returns a value that is not JSON-serializable: the job completes with `undefined`, and the process warns.
 * - Published without a lock, or with data that was copied from a job with one: what `whenUnlocked` says.
 *
 * @throws {InvalidArgumentError} where an argument or an option is unknown or wrong
 */
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R>,
  options?: LockedProcessorOptions,
): LockedProcessor<T, R>
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R, Guard | null>,
  options: UnlockedProcessorOptions,
): LockedProcessor<T, R>
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R> | LockedWork<T, R, Guard | null>,
  options: LockedProcessorOptions | UnlockedProcessorOptions = {},
): LockedProcessor<T, R> {
  checkClient(client)
  input.callable('work', work)
  rejectGeneratorFunction('work', work)
  checkOptions(options)
  const anyWork = work as LockedWork<T, R, Guard | null>
  // All three arguments are named, because BullMQ counts them.
  return async (job, token, signal) => {
    // A wrapper or a subclass may pass on only the job.
    const delivery = { token: token ?? job.token, signal }
    const result = await deliver(client, anyWork, job, delivery, options)
    return delivery.token === undefined ? result : storable(job, result)
  }
}

/** Does the work of one delivery of a job, with its lock. */
async function deliver<T extends object, R>(
  client: Client,
  work: LockedWork<T, R, Guard | null>,
  job: Job<Locked<T>, R>,
  delivery: Delivery,
  options: Options,
): Promise<R | undefined> {
  const { token, signal } = delivery
  const resultOptions = { field: 'work', inspectResult: options.inspectResult }
  const isOwn = hasLock(job, options)
  if (!isOwn && options.whenUnlocked === 'run') {
    if (lostLock(job)) throw noLock(job)
    const unlocked = (): R | PromiseLike<R> =>
      work(job, null, signal ?? new AbortController().signal)
    return runToCompletion(null, unlocked, resultOptions)
  }
  const guard = await take(client, job, delivery, options)
  if (guard === undefined) {
    // Its ticket has turned out to be another job's.
    if (isOwn && !hasLock(job, options)) return deliver(client, work, job, delivery, options)
    return earlierResult(job)
  }
  if (isOwn) markKeyed(client, job, keyOf(options))
  const lock = isOwn ? job.data.quorlock : undefined
  const watched = signal === undefined ? [guard.signal] : [guard.signal, signal]
  const lost = (): void => {
    note(job, `the lock was lost: ${guard.loss ?? 'unknown'}`)
  }
  guard.signal.addEventListener('abort', lost, { once: true })
  const run = async (): Promise<R> => {
    try {
      const locked = (): R | PromiseLike<R> => work(job, guard, AbortSignal.any(watched))
      const done = await runToCompletion(guard, locked, resultOptions)
      if (guard.loss !== null) guard.check()
      return done
    } catch (error) {
      const outcome = lock === undefined ? error : await failed(job, guard, lock, error, options)
      // The client was closed during the work, as by a shutdown: another worker does it.
      if (guard.loss === 'closed' && isOrdinary(outcome) && canRequeue(job)) {
        await requeue(job, token, retryDelayMs(job, options.busyMs))
      }
      throw outcome
    } finally {
      guard.signal.removeEventListener('abort', lost)
    }
  }
  return hold(guard, run, { inspectResult: false })
}

/**
 * True where the job's data has a lock that is for the job. Where the work of another job failed, the copy of its data
 * has no ticket any more: that lock can be taken afresh, unless the options name another one.
 */
function hasLock<T>(job: Job<Locked<T>>, options: Options): boolean {
  if (!isLocked(job.data)) return false
  return !isCopied(job) || (job.data.quorlock.ticket === null && keyOf(options) === undefined)
}

function keyOf(options: Options): LockedProcessorOptions['key'] {
  return 'key' in options ? options.key : undefined
}

/** What a job completes with whose work was done by an earlier delivery. */
function earlierResult<T, R>(job: Job<T, R>): R | undefined {
  note(job, 'nothing was done, because an earlier delivery of this job has done its work')
  // In a process of its own it is text.
  const isHere = (job as Partial<Job>).isCompleted !== undefined
  return isHere ? (job.returnvalue ?? undefined) : undefined
}

function checkOptions(options: LockedProcessorOptions | UnlockedProcessorOptions): void {
  input.options<object>('processor', options, PROCESSOR_OPTIONS)
  const { whenExpired = 'acquire', busyMs } = options
  const key = keyOf(options)
  const { whenUnlocked = key === undefined ? 'fail' : 'lock' } = options
  input.optionalNumber('processor.busy_ms', busyMs)
  input.optionalBoolean('processor.inspect_result', options.inspectResult)
  if (!['acquire', 'fail'].includes(whenExpired)) {
    throw invalid('processor.when_expired', "must be 'acquire' or 'fail'")
  }
  if (!['run', 'lock', 'fail'].includes(whenUnlocked)) {
    throw invalid('processor.when_unlocked', "must be 'run', 'lock' or 'fail'")
  }
  if (whenUnlocked === 'lock') input.callable('processor.key', key)
  else if (key !== undefined) throw invalid('processor.key', "is for whenUnlocked: 'lock'")
}

/** One delivery of a job, as BullMQ tells its processor. */
interface Delivery {
  readonly token: string | undefined
  readonly signal: AbortSignal | undefined
}

type Options = LockedProcessorOptions | UnlockedProcessorOptions

/** The job's lock; `undefined` where its work is done already. */
async function take<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  { token, signal }: Delivery,
  options: Options,
): Promise<Guard | undefined> {
  for (let waits = 0; ; waits++) {
    const guard = await tryTakeCurrent(client, job, options, signal).catch((error: unknown) => {
      if (!canRequeue(job)) throw error
      if (error instanceof InvalidArgumentError && error.ticketState === 'newer') {
        const message = `jobs are put off for workers that are upgraded: ${error.message}`
        warn(client, 'QUORLOCK_JOBS_PUT_OFF', message)
        return null
      }
      // Another worker has it in a moment, or the nodes answer again: it need not fail.
      const isClosed = error instanceof ClientClosedError
      if (!isClosed && !isOfNodes(error)) throw error
      if (!isClosed || !isClosing(job)) {
        const message = `jobs are put off because their locks cannot be had: ${error.message}`
        warn(client, 'QUORLOCK_JOBS_PUT_OFF', message)
      }
      return null
    })
    if (guard !== null) return guard
    if (!canRequeue(job)) {
      throw new LockContendedError(
        "the job's lock is held, and the job cannot be requeued because it has no moveToDelayed()",
      )
    }
    const delayMs = retryDelayMs(job, options.busyMs, waits)
    if (!countsStarts(job) || isClosing(job)) await requeue(job, token, delayMs)
    await later(delayMs, undefined, { signal })
    await refresh(job)
  }
}

/** Like {@link tryTake}, but first moves the job to a new lock if an earlier attempt changed its key. */
async function tryTakeCurrent<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | undefined | null> {
  const key = keyOf(options)
  if (key !== undefined && hasLock(job, options) && hasKeyChanged(job, key)) {
    // Only the old ticket shows whether the earlier attempt has completed or is still running.
    const old =
      job.data.quorlock.ticket === null ? 'none' : await tryTake(client, job, options, signal)
    if (old === undefined || old === null) return old
    try {
      await followKey(job, key)
    } finally {
      if (old !== 'none') await old[Symbol.asyncDispose]()
    }
  }
  return tryTake(client, job, options, signal)
}

/**
 * True where the lock servers did not serve. That passes, also where they refuse a login or a right: passwords are
 * rotated, and whoever mends them must not find that the queue has failed meanwhile.
 */
function isOfNodes(error: unknown): error is QuorumUnavailableError | ConfigError {
  if (error instanceof QuorumUnavailableError) return true
  return error instanceof ConfigError && error.outcomes.length > 0
}

/** Takes over what `ticket` is for, afresh where it has run out and the options do not say otherwise. */
async function adopt<T>(
  client: Client,
  job: Job<Locked<T>>,
  ticket: string,
  options: Options,
): Promise<Guard> {
  const terms = { waitMs: 0, ...options.acquire, redeliveryMs: redeliveryMsOf(job) }
  const relock = job.data.quorlock.failed === true || options.whenExpired !== 'fail'
  if (!relock || leftMsOf(job, ticket) <= 0) return client.adopt(ticket, { ...terms, relock })
  try {
    return await client.adopt(ticket, terms)
  } catch (error) {
    if (!(error instanceof NotHeldError) || error.ticketState !== 'expired') throw error
    note(job, UNKNOWN)
    warn(client, 'QUORLOCK_LOCK_UNKNOWN', `a job was locked afresh: ${UNKNOWN}`)
    return client.adopt(ticket, { ...terms, relock })
  }
}

/**
 * How long the lock of a job that comes for the first time ought to last still. Later it may be gone with a worker.
 */
function leftMsOf(job: Job, ticket: string): number {
  if (!isFirstDelivery(job)) return 0
  return job.timestamp + Ticket.decode(ticket).ttlMs - SKEW_MS - Date.now()
}

/** The job's lock; `undefined` where its work is done already, `null` where somebody else has it. */
async function tryTake<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | undefined | null> {
  const key = keyOf(options)
  if (!hasLock(job, options)) {
    if (key === undefined) throw noLock(job)
    const name = madeName('processor.key', key(job))
    return unlessCompleted(job, await takeFree(client.mutex(name), options, signal))
  }
  const lock = job.data.quorlock
  if (typeof (lock as Partial<JobLock> | null)?.resource !== 'string') throw noLock(job)
  const { ticket, failed = false } = lock
  if (ticket !== null) {
    try {
      const guard = await adopt(client, job, ticket, options)
      bind(job)
      // From now on it may be done, or be left by a worker that dies.
      return failed ? await begun(job, guard, ticket) : guard
    } catch (error) {
      if (error instanceof LockContendedError || error instanceof LockTimeoutError) return null
      if (!(error instanceof NotHeldError)) throw error
      if (error.ticketState === 'spent') {
        if (lock.queue === undefined && isFirstDelivery(job)) await disown(job)
        return undefined
      }
      if (error.ticketState === 'adopted') return null
      // Another try would find the same ticket.
      throw forGood(error, leftMsOf(job, ticket) > 0 ? `${EXPIRED}; ${UNKNOWN}` : EXPIRED)
    }
  }
  const guard = await unlessCompleted(job, await lockAfresh(client, lock, options, signal))
  if (!guard) return guard
  bind(job)
  // From now on the job has a ticket again, so that a second delivery can tell that it is done.
  let again: string
  try {
    again = await withNewTicket(job, guard)
  } catch (error) {
    await guard.release().catch(() => undefined)
    throw error
  }
  return client.adopt(again, { ...options.acquire, redeliveryMs: redeliveryMsOf(job) })
}

/**
 * `guard`, or `undefined` where the job is done: BullMQ repeats the job of a worker that was silent, and the silent
 * one may wake up after that.
 */
async function unlessCompleted(
  job: { isCompleted?: () => Promise<boolean> },
  guard: Guard | null,
): Promise<Guard | undefined | null> {
  if (guard === null) return null
  try {
    // A job that runs in a process of its own cannot ask.
    if ((await job.isCompleted?.()) !== true) return guard
  } catch (error) {
    await guard.release().catch(() => undefined)
    throw error
  }
  await guard.release()
  return undefined
}

/** `guard`, once the job does not say any more that its last try failed. */
async function begun<T, R>(job: Job<Locked<T>, R>, guard: Guard, ticket: string): Promise<Guard> {
  try {
    await saveData(job, withTicket(job.data, ticket))
    return guard
  } catch (error) {
    guard.abandon()
    throw error
  }
}

/** The lock without the ticket; `null` where somebody else has it. */
async function lockAfresh(
  client: Client,
  lock: JobLock,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  try {
    return await takeFree(freshLock(client, lock), options, signal)
  } catch (error) {
    throw error instanceof InvalidArgumentError ? forGood(error) : error
  }
}

/** `lock`, waited for in the worker where the options have a `waitMs`; `null` where somebody else has it. */
async function takeFree(
  lock: Lock<AcquireOptions>,
  { acquire }: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  if ((acquire?.waitMs ?? 0) === 0) return lock.tryAcquire(acquire)
  try {
    return await lock.acquire({ ...acquire, signal })
  } catch (error) {
    if (error instanceof LockContendedError || error instanceof LockTimeoutError) return null
    throw error
  }
}

/** Has the job carry a ticket again, as one that came with its lock; the ticket. */
async function withNewTicket<T, R>(job: Job<Locked<T>, R>, guard: Guard): Promise<string> {
  // First without a ticket: handing over uses the old one up, and a worker that dies in between must
  // not leave a job that looks done.
  await saveData(job, withTicket(job.data, null))
  const ticket = (await guard.detach()).encode()
  await saveData(job, withTicket(job.data, ticket))
  return ticket
}

/** Leaves the lock with a job whose try ended with `error`. */
async function keepForNextTry<T, R>(
  job: Job<Locked<T>, R>,
  guard: Guard,
  restMs: number,
): Promise<void> {
  const wait = Math.max(job.data.quorlock.ttlMs ?? 0, LATE_MS)
  const ttlMs = Math.min(Math.ceil(restMs) + wait, TICKET_MS_MAX)
  const ticket = (await guard.detach({ ttlMs })).encode()
  await saveData(job, withTicket(job.data, ticket, true))
}

/** What the job has to fail with after its work ended with `error`; its lock stays with it if it comes again. */
async function failed<T, R>(
  job: Job<Locked<T>, R>,
  guard: Guard,
  lock: JobLock,
  error: unknown,
  options: Options,
): Promise<unknown> {
  // The work may have replaced the data, and the lock with it.
  if (!isLocked(job.data) || isCopied(job)) {
    if (typeof job.data !== 'object' || Array.isArray(job.data)) return error
    job.data = { ...(job.data as T), quorlock: lock }
  }
  try {
    // A release says that the ticket's work is done, so first the job must not have that ticket any more.
    await saveData(job, withTicket(job.data, null))
  } catch {
    return forGood(error)
  }
  // A strategy that throws does so again for BullMQ, which then takes the job for stalled and delivers it once more.
  const isKept = guard.isHeld && !hasKeyChanged(job, keyOf(options))
  const restMs = isKept ? await restAfter(job, error).catch(() => 0) : null
  if (restMs !== null) {
    // Where that fails, the next try locks afresh.
    await keepForNextTry(job, guard, restMs).catch(() => undefined)
  } else if (lock.permits !== undefined && (guard.isHeld || guard.loss !== null)) {
    // Only the ticket records a semaphore's limit, so a retry needs it. The guard was not released, so it is unspent.
    await saveData(job, withTicket(job.data, lock.ticket, true)).catch(() => undefined)
  }
  return error
}

/** `error` as one after which BullMQ does not try again; `advice` goes behind its message. */
function forGood(error: unknown, advice = ''): UnrecoverableError {
  const message = error instanceof Error ? error.message : String(error)
  const last = new UnrecoverableError(message + advice)
  last.cause = error
  return last
}
