/**
 * Runs BullMQ jobs under their locks.
 *
 * The publisher acquires a lock and stores a ticket in `job.data.quorlock`. A ticket is a string with which another
 * process can take over ("adopt") the lock. Releasing an adopted lock marks its ticket as spent on the Redis nodes, so
 * a second delivery of the job can detect that the work is complete.
 *
 * Invariant: a job never holds a spent ticket unless its work succeeded. After a failure, the ticket is therefore
 * removed from the job's data before the lock is released or detached.
 */

import { setTimeout as later } from 'node:timers/promises'

import { DelayedError, UnrecoverableError, type Job } from 'bullmq'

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
import { hold, type Lock } from '../lock.js'
import { waitUntilFreed } from '../loss-signal.js'
import { TTL_MAX_MS } from '../option-types.js'
import type { AcquireOptions } from '../options.js'
import { checkPeer } from '../peers.js'
import { Ticket } from '../ticket.js'
import {
  lockFromData,
  isLocked,
  DEFAULT_QUEUE_WAIT_MS,
  withTicket,
  type JobLock,
  type Locked,
} from './locked-data.js'
import {
  countsStarts,
  isClosing,
  isOrdinaryError,
  redeliveryMsOf,
  reloadData,
  retryBackoffMs,
} from './retry.js'
import { earlierResult, skipIfDone } from './already-done.js'
import { checkClient } from './arguments.js'
import { saveData } from './delivery.js'
import { followKey, hasKeyChanged, markKeyed } from './key-change.js'
import { keyNameOf } from './key-name.js'
import { checkLimit, limitFor, rejectPublishedPermit } from './limit.js'
import { logToJob, warn } from './log.js'
import { canRequeue, requeue, retryDelayMs } from './requeue.js'
import { storable } from './result.js'
import { acquireForJob, canPark, park, type KeyLock } from './backlog.js'
import { refundDelivery } from './rate-limiter.js'
import { lockIdOf } from './reservation.js'
import {
  recordOwner,
  markAsCopied,
  isCopied,
  isFirstDelivery,
  isLockDropped,
  missingLockError,
} from './ownership.js'

checkPeer('bullmq', DelayedError, UnrecoverableError)

/** The function that processes a job. `signal` is aborted if the lock is lost or BullMQ cancels the job. */
export type LockedWork<T, R, G extends Guard | null = Guard> = (
  job: Job<Locked<T>, R>,
  guard: G,
  signal: AbortSignal,
) => Promise<R>

/** Options of {@link lockedProcessor}. If `limit` is a function, use `LockedProcessorOptions<(job: Job) => number>`. */
export interface LockedProcessorOptions<Limit extends number | ((job: Job) => number) = number> {
  /**
   * Options for taking over the job's lock, such as `ttlMs`. They are the same as for `client.adopt`. If the lock is
   * busy, the worker waits for it for up to `waitMs`. If the lock is still busy, the worker requeues the job. Waiting
   * jobs get the lock in the order in which the jobs started. By default, jobs do not wait in the worker.
   */
  readonly acquire?: Omit<AcquireOptions, 'signal'> | undefined
  /**
   * What to do if the job's lock has expired, because the job waited longer than the publisher's `ttlMs` or its
   * previous worker crashed.
   *
   * - `'acquire'` (default): acquire the lock again and run the job.
   * - `'fail'`: fail the job without retries, with an `UnrecoverableError` whose `cause` is the `NotHeldError`.
   */
  readonly whenExpired?: 'acquire' | 'fail' | undefined
  /**
   * A fixed delay, in milliseconds, before a job whose lock is busy is retried. By default, a job that waits for the
   * lock from `key` is woken as soon as the lock is free. For other jobs, the default delay
   * starts at about 50 ms, doubles up to about 1 s, and has random jitter.
   */
  readonly busyMs?: number | undefined
  /**
   * Whether the job waits for unfinished work that `work` returns, such as a child process. If `false`, the job waits
   * only for `work` itself and for the promises passed to `guard.keepUntil`. Default: `true`.
   */
  readonly inspectResult?: boolean | undefined
  /**
   * What to do with a job that was published without a lock, such as a scheduled job or one that predates your use of
   * locks.
   *
   * - `'lock'`: acquire the lock that `key` returns. This is the default if `key` is set.
   * - `'fail'`: fail the job. This is the default otherwise.
   *
   * To run such jobs without a lock, see {@link UnlockedProcessorOptions}.
   */
  readonly whenUnlocked?: 'lock' | 'fail' | undefined
  /**
   * Returns the lock name for a job. Use the same name as the code that publishes the job. If a job was published
   * without a lock, the worker acquires the lock with this name. If a job updates its data so that `key` returns
   * another name, the job's next attempt acquires the lock with the new name.
   */
  readonly key?: ((job: Job) => string) | undefined
  /**
   * The maximum number of jobs with the same `key` that run concurrently, from 1 to 1,000. Each job holds one permit of
   * `client.semaphore(key, limit)`, so the limit applies across workers, queues and languages. If no permit is free,
   * the job is requeued without consuming an attempt. Default: none, and `key` names a mutex.
   *
   * For limits that differ between keys, pass a function. It must return the same limit for all jobs with the same key.
   *
   * A job that was published with a lock holds both that lock and a permit. `work` receives the guard of the published
   * lock, and its `signal` is aborted if the lock or the permit is lost.
   */
  readonly limit?: Limit | undefined
}

/** Options of {@link lockedProcessor} for a queue in which some jobs run without a lock. */
export interface UnlockedProcessorOptions extends Omit<
  LockedProcessorOptions,
  'whenUnlocked' | 'key' | 'limit'
> {
  /** Runs jobs that were published without a lock, and passes `null` as their guard. */
  readonly whenUnlocked: 'run'
}

/** A BullMQ processor. BullMQ passes `signal` only to a function that declares all three parameters. */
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
  'limit',
])

/** Advice that is appended to the error for an expired ticket. */
const EXPIRED_ADVICE =
  ". Publish with a longer ttlMs, or set whenExpired: 'acquire' on the processor"

/** The explanation for a ticket that the nodes report as expired before its TTL has elapsed. */
const UNKNOWN_LOCK_ADVICE =
  "the job's lock has not expired, but the nodes have no record of it. Check that the worker uses the same nodes and " +
  'keyPrefix as the publisher. If the settings match, either the lock was released or the nodes lost their data.'

/** The tolerated difference between the clocks of the publisher and the worker. */
const CLOCK_SKEW_MS = 1_000

/**
 * Creates a processor for `new Worker(queue, processor)`. It takes over each job's lock, renews it while `work` runs,
 * and then releases it.
 *
 * ```ts
 * const processor = lockedProcessor<Order, void>(client, async (job, guard) => {
 *   await db.transaction(async (tx) => {
 *     await guard.fence((sql) => tx.query(sql), { done: `charge:${job.data.id}` })
 *     await debit(tx, job.data)
 *   })
 * })
 * const worker = new Worker('payments', processor, { connection })
 * ```
 *
 * Before `work` runs:
 *
 * - If an earlier delivery completed the job, `work` is skipped and the job's log records that. The job completes with
 *   its earlier result if BullMQ still has it, and with `undefined` otherwise.
 * - If another worker holds the lock, the job is requeued with a delay. If the worker sets `maxStartedAttempts`, the
 *   job waits in the worker instead, because BullMQ would count each requeue as a start.
 * - If `limit` jobs with the same key are running, the job is requeued in the same way.
 * - If too few nodes respond or they reject the credentials, the job is requeued and the process emits a warning.
 * - If the ticket is from a newer version of Quorlock, the job is requeued for an upgraded worker.
 * - If the lock expired while the job was queued, it is acquired again, unless `whenExpired` is `'fail'`.
 * - If the job has no lock, or its data was copied from another job, `whenUnlocked` applies.
 *
 * While and after `work` runs:
 *
 * - If the lock is lost, `signal` is aborted and the job's log records the loss. The job fails with `LeaseLostError`
 *   even if `work` returns normally.
 * - If the client is closed, as during a shutdown, the job is requeued for another worker.
 * - If `work` throws `AlreadyDoneError`, the job completes like a duplicate delivery, and is not retried.
 * - If `work` throws another error, the job fails. If BullMQ will retry the job, the job keeps its lock until the
 *   retry is due, plus the publisher's `ttlMs`. Otherwise the lock is released.
 * - If the result is not JSON-serializable, the job completes with `undefined` and the process emits a warning.
 *
 * @throws {InvalidArgumentError} if an argument or option is unknown or invalid
 */
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R>,
  options?: LockedProcessorOptions<number | ((job: Job) => number)>,
): LockedProcessor<T, R>
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R, Guard | null>,
  options: UnlockedProcessorOptions,
): LockedProcessor<T, R>
export function lockedProcessor<T extends object, R>(
  client: Client,
  work: LockedWork<T, R> | LockedWork<T, R, Guard | null>,
  options: Options = {},
): LockedProcessor<T, R> {
  checkClient(client)
  input.callable('work', work)
  rejectGeneratorFunction('work', work)
  checkOptions(options)
  const anyWork = work as LockedWork<T, R, Guard | null>
  // BullMQ passes `signal` only to a processor that declares three parameters.
  return async (job, token, signal) => {
    // A wrapper or a subclass may pass on only the job.
    const delivery = { token: token ?? job.token, signal }
    const result = await deliver(client, anyWork, job, delivery, options)
    return delivery.token === undefined ? result : storable(job, result)
  }
}

/** Processes one delivery of a job: acquires its lock, runs `work`, and releases the lock or keeps it for a retry. */
async function deliver<T extends object, R>(
  client: Client,
  work: LockedWork<T, R, Guard | null>,
  job: Job<Locked<T>, R>,
  delivery: Delivery,
  options: Options,
): Promise<R | undefined> {
  const { token, signal } = delivery
  const resultOptions = { field: 'work', inspectResult: options.inspectResult }
  const carriesLock = hasLock(job, options)
  if (!carriesLock && options.whenUnlocked === 'run') {
    if (isLockDropped(job)) throw missingLockError(job)
    const unlocked = (): Promise<R | undefined> =>
      skipIfDone(job, () => work(job, null, signal ?? new AbortController().signal))
    return runToCompletion(null, unlocked, resultOptions)
  }
  const held = await acquireOrRequeue(client, job, delivery, options)
  if (held === undefined) {
    // Acquiring showed that the ticket was copied from another job. Start over, as a job without a lock.
    if (carriesLock && !hasLock(job, options)) return deliver(client, work, job, delivery, options)
    return earlierResult(job)
  }
  const { guard, permit } = held
  if (carriesLock) markKeyed(client, job, publishedKeyOf(options))
  const lock = carriesLock ? job.data.quorlock : undefined
  const lossSignals = permit === undefined ? [guard.signal] : [guard.signal, permit.signal]
  const signals = signal === undefined ? lossSignals : [...lossSignals, signal]
  // On Node.js 20, a signal from `AbortSignal.any` is never garbage-collected if it has a listener.
  const controller = new AbortController()
  const forwardAbort = (): void => {
    const source = signals.find(({ aborted }) => aborted)
    if (source !== undefined) controller.abort(source.reason)
  }
  forwardAbort()
  for (const source of signals) source.addEventListener('abort', forwardAbort, { once: true })
  const logLoss = (): void => {
    logToJob(job, `the lock was lost: ${guard.loss ?? permit?.loss ?? 'unknown'}`)
  }
  for (const lost of lossSignals) lost.addEventListener('abort', logLoss, { once: true })
  const run = async (): Promise<R | undefined> => {
    try {
      // The permit may have been lost while the worker waited for the published lock.
      permit?.check()
      const locked = (): Promise<R | undefined> =>
        skipIfDone(job, () => work(job, guard, controller.signal))
      const result = await runToCompletion(guard, locked, resultOptions)
      if (guard.loss !== null) guard.check()
      permit?.check()
      return result
    } catch (error) {
      const outcome =
        lock === undefined ? error : await handleFailure(job, guard, lock, error, options)
      // The client was closed during the work, as in a shutdown. Requeue the job for another worker.
      const isClosed = guard.loss === 'closed' || permit?.loss === 'closed'
      if (isClosed && isOrdinaryError(outcome) && canRequeue(job)) {
        await requeue(job, token, retryDelayMs(job, options.busyMs))
      }
      throw outcome
    } finally {
      for (const lost of lossSignals) lost.removeEventListener('abort', logLoss)
    }
  }
  try {
    return await hold(guard, run, { inspectResult: false })
  } finally {
    // Unlike the signals of the guards, this signal may outlive the job.
    signal?.removeEventListener('abort', forwardAbort)
    // Work that outlives a failed job keeps the job's lock, and needs the permit for just as long.
    if (permit !== undefined && guard.msToDeadline > 0) permit.retainUntil(waitUntilFreed(guard))
    await permit?.release().catch(() => undefined)
  }
}

/**
 * Returns true if the job can use the lock in its data. A lock copied from a failed job has no ticket, so it is safe to
 * acquire by name, unless the `key` option chooses the name.
 */
function hasLock<T>(job: Job<Locked<T>>, options: Options): boolean {
  if (!isLocked(job.data)) return false
  return !isCopied(job) || (job.data.quorlock.ticket === null && keyOf(options) === undefined)
}

function keyOf(options: Options): LockedProcessorOptions['key'] {
  return 'key' in options ? options.key : undefined
}

function limitOf(options: Options): number | ((job: Job) => number) | undefined {
  return 'limit' in options ? options.limit : undefined
}

/** Returns `key` if it also names the locks that jobs are published with. With `limit`, it names only the semaphore. */
function publishedKeyOf(options: Options): LockedProcessorOptions['key'] {
  return limitOf(options) === undefined ? keyOf(options) : undefined
}

function checkOptions(options: Options): void {
  checkLimit(input.options<object>('processor', options, PROCESSOR_OPTIONS))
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
  else if (key !== undefined)
    throw invalid('processor.key', "can only be used with whenUnlocked: 'lock'")
}

/** The arguments that BullMQ passes to a processor in addition to the job. */
interface Delivery {
  readonly token: string | undefined
  readonly signal: AbortSignal | undefined
}

type Options = LockedProcessorOptions<number | ((job: Job) => number)> | UnlockedProcessorOptions

/** Records why an attempt to acquire a job's locks failed. */
interface Attempt {
  /** The lock from `key`, if it was busy and the job can be woken for it. */
  busy?: KeyLock
}

/** The locks under which a job runs. */
interface Held {
  /** The guard that `work` receives. */
  readonly guard: Guard
  /** The permit for `limit`, if `guard` is the lock that the job was published with. */
  readonly permit?: Guard
}

/**
 * Acquires the job's lock. While the lock is unavailable, requeues the job (by throwing `DelayedError`) or waits in the
 * worker. Returns `undefined` if the job is already complete.
 */
async function acquireOrRequeue<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  { token, signal }: Delivery,
  options: Options,
): Promise<Held | undefined> {
  const deliveredAt = performance.now()
  for (let waits = 0; ; waits++) {
    const attempt: Attempt = {}
    const held = await tryAcquireAll(client, job, attempt, options, signal).catch(
      (error: unknown) => {
        if (!canRequeue(job)) throw error
        if (error instanceof InvalidArgumentError && error.ticketState === 'newer') {
          const message = `requeuing jobs that need a newer version of Quorlock on the worker: ${error.message}`
          warn(client, 'QUORLOCK_JOBS_PUT_OFF', message)
          return null
        }
        // Do not fail the job: another worker can take it, or the nodes will recover.
        const isClosed = error instanceof ClientClosedError
        if (!isClosed && !isNodeFailure(error)) throw error
        if (!isClosed || !isClosing(job)) {
          const message = `requeuing jobs because their locks cannot be acquired: ${error.message}`
          warn(client, 'QUORLOCK_JOBS_PUT_OFF', message)
        }
        return null
      },
    )
    if (held !== null) return held
    if (!canRequeue(job)) {
      throw new LockContendedError(
        "the job's lock is held, and the job cannot be requeued because it has no moveToDelayed()",
      )
    }
    const delayMs = retryDelayMs(job, options.busyMs, waits)
    if (!countsStarts(job) || isClosing(job)) {
      // A failed refund only leaves the rate lower than allowed.
      await refundDelivery(job, deliveredAt).catch(() => undefined)
      if (attempt.busy !== undefined) await park(job, token, attempt.busy)
      await requeue(job, token, delayMs)
    }
    await later(attempt.busy === undefined ? delayMs : 0, undefined, { signal })
    await reloadData(job)
  }
}

/**
 * Makes one attempt to acquire all locks that the job needs. Returns `null` if a lock is busy, and `undefined` if the
 * job is complete.
 */
async function tryAcquireAll<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  attempt: Attempt,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Held | undefined | null> {
  if (!hasLock(job, options)) {
    const acquired = await tryAcquireKeyLock(client, job, attempt, options, signal)
    const guard = await unlessCompleted(job, acquired)
    return guard && { guard }
  }
  if (limitOf(options) === undefined) {
    const guard = await tryAcquireCurrentKey(client, job, options, signal)
    return guard && { guard }
  }
  // Acquire the permit first, so that a job without a permit returns to the queue with its ticket unused.
  const permit = await tryAcquireKeyLock(client, job, attempt, options, signal)
  if (permit === null) return null
  let guard: Guard | undefined | null
  try {
    guard = await tryAcquireJobLock(client, job, options, signal)
    return guard && { guard, permit }
  } finally {
    if (!guard) await permit[Symbol.asyncDispose]()
  }
}

/** Acquires the mutex that `key` names, or a permit if `limit` is set. Returns `null` if the lock is busy. */
async function tryAcquireKeyLock(
  client: Client,
  job: Job,
  attempt: Attempt,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  const [key, limit] = [keyOf(options), limitFor(job, limitOf(options))]
  if (key === undefined) throw missingLockError(job)
  const name = keyNameOf(job, key)
  if (hasLock(job, options)) await rejectPublishedPermit(client, job, name)
  const lock = limit === undefined ? client.mutex(name) : client.semaphore(name, limit)
  const { acquire, busyMs } = options
  if (busyMs !== undefined || (acquire?.waitMs ?? 0) !== 0 || !canPark(job)) {
    return acquireUnlessBusy(lock, options, signal)
  }
  const keyLock = { client, id: lockIdOf(name, limit), lock, options: acquire }
  const guard = await acquireForJob(job, keyLock, signal)
  if (guard === null) attempt.busy = keyLock
  return guard
}

/**
 * Works like {@link tryAcquireJobLock}, but first moves the job to a new lock if an earlier attempt changed its key.
 */
async function tryAcquireCurrentKey<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | undefined | null> {
  const key = keyOf(options)
  if (key !== undefined && hasKeyChanged(job, key)) {
    // Only the old ticket shows whether the earlier attempt has completed or is still running.
    const old =
      job.data.quorlock.ticket === null
        ? 'none'
        : await tryAcquireJobLock(client, job, options, signal)
    if (old === undefined || old === null) return old
    try {
      await followKey(job, key)
    } finally {
      if (old !== 'none') await old[Symbol.asyncDispose]()
    }
  }
  return tryAcquireJobLock(client, job, options, signal)
}

/**
 * Returns true if the nodes were unreachable or rejected the request. Rejected credentials and ACL permissions count as
 * temporary, so that a password rotation does not fail every job in the queue.
 */
function isNodeFailure(error: unknown): error is QuorumUnavailableError | ConfigError {
  if (error instanceof QuorumUnavailableError) return true
  return error instanceof ConfigError && error.outcomes.length > 0
}

/**
 * Adopts `ticket`. If it has expired, acquires the lock again, unless `whenExpired` is `'fail'`. Warns if the nodes do
 * not know a ticket that should still be valid, which usually means that publisher and worker are configured
 * differently.
 */
async function adopt<T>(
  client: Client,
  job: Job<Locked<T>>,
  ticket: string,
  options: Options,
): Promise<Guard> {
  const adoptOptions = { waitMs: 0, ...options.acquire, redeliveryMs: redeliveryMsOf(job) }
  const relock = job.data.quorlock.failed === true || options.whenExpired !== 'fail'
  if (!relock || expectedRemainingMs(job, ticket) <= 0)
    return client.adopt(ticket, { ...adoptOptions, relock })
  try {
    return await client.adopt(ticket, adoptOptions)
  } catch (error) {
    if (!(error instanceof NotHeldError) || error.ticketState !== 'expired') throw error
    logToJob(job, UNKNOWN_LOCK_ADVICE)
    const problem =
      'the worker could not take over the lock that was acquired when the job was published'
    warn(
      client,
      'QUORLOCK_LOCK_UNKNOWN',
      `${problem}, so the worker acquires the lock again: ${UNKNOWN_LOCK_ADVICE}`,
    )
    return client.adopt(ticket, { ...adoptOptions, relock })
  }
}

/**
 * Returns how many milliseconds the ticket should still be valid. Returns 0 after the first delivery, because the lock
 * may then have expired with a crashed worker.
 */
function expectedRemainingMs(job: Job, ticket: string): number {
  if (!isFirstDelivery(job)) return 0
  return job.timestamp + Ticket.decode(ticket).ttlMs - CLOCK_SKEW_MS - Date.now()
}

/**
 * Makes one attempt to acquire the lock that the job was published with. Returns `null` if the lock is busy, and
 * `undefined` if the job is complete.
 */
async function tryAcquireJobLock<T, R>(
  client: Client,
  job: Job<Locked<T>, R>,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | undefined | null> {
  const lock = job.data.quorlock
  if (typeof (lock as Partial<JobLock> | null)?.resource !== 'string') throw missingLockError(job)
  const { ticket, failed = false } = lock
  if (ticket !== null) {
    try {
      const guard = await adopt(client, job, ticket, options)
      recordOwner(job)
      // Clear the `failed` flag: from now on, this attempt may complete the work or crash partway.
      return failed ? await clearFailedFlag(job, guard, ticket) : guard
    } catch (error) {
      if (error instanceof LockContendedError || error instanceof LockTimeoutError) return null
      if (!(error instanceof NotHeldError)) throw error
      if (error.ticketState === 'spent') {
        if (lock.queue === undefined && isFirstDelivery(job)) await markAsCopied(job)
        return undefined
      }
      if (error.ticketState === 'adopted') return null
      // A retry would find the same expired ticket.
      throw unrecoverable(
        error,
        expectedRemainingMs(job, ticket) > 0
          ? `${EXPIRED_ADVICE}. Note that ${UNKNOWN_LOCK_ADVICE}`
          : EXPIRED_ADVICE,
      )
    }
  }
  const guard = await unlessCompleted(job, await acquireByName(client, lock, options, signal))
  if (!guard) return guard
  recordOwner(job)
  // Give the job a new ticket and adopt it, so that a second delivery can detect that the job is complete.
  let newTicket: string
  try {
    newTicket = await storeNewTicket(job, guard)
  } catch (error) {
    await guard.release().catch(() => undefined)
    throw error
  }
  return client.adopt(newTicket, { ...options.acquire, redeliveryMs: redeliveryMsOf(job) })
}

/**
 * Returns `guard`, or releases it and returns `undefined` if BullMQ reports the job as completed. BullMQ redelivers the
 * job of a stalled worker, and the stalled worker may resume only after the other one has finished.
 */
async function unlessCompleted(
  job: { isCompleted?: () => Promise<boolean> },
  guard: Guard | null,
): Promise<Guard | undefined | null> {
  if (guard === null) return null
  try {
    // A sandboxed job has no `isCompleted`.
    if ((await job.isCompleted?.()) !== true) return guard
  } catch (error) {
    await guard.release().catch(() => undefined)
    throw error
  }
  await guard.release()
  return undefined
}

/** Clears the `failed` flag in the job's data and returns `guard`. Abandons the guard if the update fails. */
async function clearFailedFlag<T, R>(
  job: Job<Locked<T>, R>,
  guard: Guard,
  ticket: string,
): Promise<Guard> {
  try {
    await saveData(job, withTicket(job.data, ticket))
    return guard
  } catch (error) {
    guard.abandon()
    throw error
  }
}

/** Acquires the job's lock by name, without a ticket. Returns `null` if the lock is busy. */
async function acquireByName(
  client: Client,
  lock: JobLock,
  options: Options,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  try {
    return await acquireUnlessBusy(lockFromData(client, lock), options, signal)
  } catch (error) {
    throw error instanceof InvalidArgumentError ? unrecoverable(error) : error
  }
}

/** Acquires `lock`, waiting in the worker for up to `acquire.waitMs`. Returns `null` if the lock is still busy. */
async function acquireUnlessBusy(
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

/** Detaches `guard`, stores the new ticket in the job's data, and returns the ticket. */
async function storeNewTicket<T, R>(job: Job<Locked<T>, R>, guard: Guard): Promise<string> {
  // Remove the old ticket first. Detaching spends it, so a crash between the steps would leave a job that looks
  // complete.
  await saveData(job, withTicket(job.data, null))
  const ticket = (await guard.detach()).encode()
  await saveData(job, withTicket(job.data, ticket))
  return ticket
}

/** Detaches `guard` and stores its ticket in the job, so that the lock stays held until the retry in `backoffMs`. */
async function keepForRetry<T, R>(
  job: Job<Locked<T>, R>,
  guard: Guard,
  backoffMs: number,
): Promise<void> {
  const wait = Math.max(job.data.quorlock.ttlMs ?? 0, DEFAULT_QUEUE_WAIT_MS)
  const ttlMs = Math.min(Math.ceil(backoffMs) + wait, TTL_MAX_MS)
  const ticket = (await guard.detach({ ttlMs })).encode()
  await saveData(job, withTicket(job.data, ticket, true))
}

/**
 * Updates the job after its work threw `error`, and keeps its lock if BullMQ will retry. Returns the error that the job
 * should fail with.
 */
async function handleFailure<T, R>(
  job: Job<Locked<T>, R>,
  guard: Guard,
  lock: JobLock,
  error: unknown,
  options: Options,
): Promise<unknown> {
  // The work may have replaced `job.data` and dropped the lock.
  if (!isLocked(job.data) || isCopied(job)) {
    if (typeof job.data !== 'object' || Array.isArray(job.data)) return error
    job.data = { ...(job.data as T), quorlock: lock }
  }
  try {
    // Remove the ticket first: once it is spent, a retry that still carried it would be skipped as complete.
    await saveData(job, withTicket(job.data, null))
  } catch {
    return unrecoverable(error)
  }
  // A backoff strategy that throws here will also throw for BullMQ, which then treats the job as stalled and redelivers
  // it.
  const isKept = guard.isHeld && !hasKeyChanged(job, publishedKeyOf(options))
  const backoffMs = isKept ? await retryBackoffMs(job, error).catch(() => 0) : null
  if (backoffMs !== null) {
    // If this fails, the retry acquires the lock by name.
    await keepForRetry(job, guard, backoffMs).catch(() => undefined)
  } else if (lock.permits !== undefined && (guard.isHeld || guard.loss !== null)) {
    // Only the ticket records a semaphore's limit, so a retry needs it. The guard was not released, so it is unspent.
    await saveData(job, withTicket(job.data, lock.ticket, true)).catch(() => undefined)
  }
  return error
}

/** Wraps `error` so that BullMQ does not retry the job. `advice` is appended to the message. */
function unrecoverable(error: unknown, advice = ''): UnrecoverableError {
  const message = error instanceof Error ? error.message : String(error)
  const wrapped = new UnrecoverableError(message + advice)
  wrapped.cause = error
  return wrapped
}
