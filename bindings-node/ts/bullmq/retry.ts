/**
 * Predicts whether and when BullMQ will retry a failed job.
 *
 * The processor must decide whether to keep a job's lock before it rethrows the error, which is before BullMQ makes its
 * own decision. This module therefore mirrors BullMQ's retry rules and reads some of its non-public fields.
 */

import * as bullmq from 'bullmq'
import { Job, UnrecoverableError, type WorkerOptions } from 'bullmq'

/** Errors that make BullMQ requeue a job. They are matched by name, because older versions lack some of the classes. */
const REQUEUE_ERRORS: ReadonlySet<string> = new Set([
  'DelayedError',
  'WaitingChildrenError',
  'WaitingError',
])
/**
 * The message of BullMQ's `RateLimitError`. BullMQ matches the message, because many HTTP clients use the same name.
 */
const RATE_LIMITED = 'bullmq:rateLimitExceeded'

/** BullMQ's built-in backoff types. Any other type uses the worker's `backoffStrategy`. */
const BUILT_IN_BACKOFFS: ReadonlySet<unknown> = new Set(['fixed', 'exponential'])

/** The non-public members of a job that BullMQ uses to decide on a retry. */
interface JobInternals {
  /** The worker. A sandboxed job has none. */
  readonly queue?: {
    readonly opts?: Partial<WorkerOptions>
    readonly closing?: unknown
  }
  /** Set by `job.discard()` in BullMQ 5. */
  readonly discarded?: boolean
  shouldRetryJob?: (error: unknown) => Promise<[boolean, number]>
}

function internals(job: Job): JobInternals {
  return job as unknown as JobInternals
}

/** Returns the worker or queue that loaded the job. A sandboxed job has none. */
export function workerOf(job: Job): object | undefined {
  return internals(job).queue
}

/** Returns true if the job's worker is closing. */
export function isClosing(job: Job): boolean {
  return internals(job).queue?.closing !== undefined
}

/** Returns true if the worker sets `maxStartedAttempts`. Each requeue then brings the job closer to failing. */
export function countsStarts(job: Job): boolean {
  return Boolean(internals(job).queue?.opts?.maxStartedAttempts)
}

/** BullMQ's default for both `lockDuration` and `stalledInterval`. */
const STALL_DEFAULT_MS = 30_000

/** Returns how many milliseconds BullMQ may take to redeliver a job whose worker crashed before acknowledging it. */
export function redeliveryMsOf(job: Job): number {
  const { lockDuration = STALL_DEFAULT_MS, stalledInterval = STALL_DEFAULT_MS } =
    internals(job).queue?.opts ?? {}
  return lockDuration + stalledInterval
}

/** Returns true if the delivery with `token` can still complete the job. A sandboxed or mock job counts as active. */
export async function isStillActive(job: Job, token: string): Promise<boolean> {
  const { queue } = internals(job)
  if (!('toKey' in (queue ?? {}))) return true
  try {
    // Only a renewal of BullMQ's lock shows that no other worker has the job.
    const lockMs = queue?.opts?.lockDuration ?? STALL_DEFAULT_MS
    return (await job.isActive()) && Boolean(await job.extendLock(token, lockMs))
  } catch {
    return false
  }
}

/** Reads the job's data from the queue. Returns `undefined` for a removed, sandboxed or mock job. */
export async function storedData(job: Job): Promise<unknown> {
  return (await storedJob(job))?.data
}

async function storedJob(job: Job): Promise<Job | undefined> {
  type Queue = Parameters<typeof Job.fromId>[0]
  if (!('toKey' in (workerOf(job) ?? {}))) return undefined
  // A custom job class may decode the stored data.
  const type = 'fromId' in job.constructor ? (job.constructor as typeof Job) : Job
  return type.fromId(internals(job).queue as Queue, job.id ?? '')
}

/**
 * Returns how many milliseconds BullMQ will wait before it redelivers a job that threw `error`, or `null` if it will
 * not.
 */
export async function retryBackoffMs(job: Job, error: unknown): Promise<number | null> {
  const { queue, discarded } = internals(job)
  const startsMax = queue?.opts?.maxStartedAttempts
  if (startsMax && startsMax <= job.attemptsStarted) return null
  // A sandboxed job has no `delay`, and a mock job may have none of these fields.
  const { delay = 0, attemptsMade = 0, opts } = job as Partial<Job>
  // In older versions of BullMQ, `moveToDelayed()` sets the delay only in Redis.
  if (nameOf(error) === 'DelayedError') return delay || ((await storedJob(job))?.delay ?? 0)
  if (isRequeueError(error)) return 0
  const isLast = attemptsMade + 1 >= (opts?.attempts ?? 1)
  if (isLast || discarded === true || isUnrecoverable(error)) return null
  return backoffOf(job, error)
}

async function backoffOf(job: Job, error: unknown): Promise<number | null> {
  const backoff = job.opts.backoff ?? 0
  if (typeof backoff === 'number') return backoff === -1 ? null : backoff
  if (BUILT_IN_BACKOFFS.has(backoff.type)) {
    const doubled = backoff.type === 'exponential' ? 2 ** job.attemptsMade : 1
    const backoffMs = (backoff.delay ?? 0) * doubled
    return backoffMs === -1 ? null : backoffMs
  }
  const strategy = internals(job).queue?.opts?.settings?.backoffStrategy
  // The strategy is not visible here. If the lock expires before the retry, the retry acquires it again.
  if (strategy === undefined) return 0
  const backoffMs = (await strategy(job.attemptsMade + 1, backoff.type, error as Error, job)) as
    number | undefined
  cacheBackoff(job, error, backoffMs ?? 0)
  return backoffMs === -1 ? null : (backoffMs ?? 0)
}

/** Makes BullMQ reuse this backoff. A custom strategy may be stateful or random, so it must not be called twice. */
function cacheBackoff(job: Job, error: unknown, backoffMs: number): void {
  const decide = internals(job).shouldRetryJob
  if (decide === undefined) return
  const value: JobInternals['shouldRetryJob'] = (failure) => {
    if (failure !== error) return decide.call(job, failure)
    return Promise.resolve(backoffMs === -1 ? [false, 0] : [true, backoffMs])
  }
  Object.defineProperty(job, 'shouldRetryJob', { value, configurable: true })
}

/** Returns true unless `error` instructs BullMQ to requeue the job or to fail it without retries. */
export function isOrdinaryError(error: unknown): boolean {
  return !isRequeueError(error) && !isUnrecoverable(error)
}

function isUnrecoverable(error: unknown): boolean {
  return error instanceof UnrecoverableError || nameOf(error) === 'UnrecoverableError'
}

function isRequeueError(error: unknown): boolean {
  return REQUEUE_ERRORS.has(nameOf(error)) || (error as Error | undefined)?.message === RATE_LIMITED
}

/**
 * Returns the error's name. Like BullMQ, match by name to support errors from another copy of BullMQ or a custom class.
 */
function nameOf(error: unknown): string {
  // BullMQ names an error after its class, which a minifier may have renamed.
  for (const name of REQUEUE_ERRORS) {
    const type: unknown = Reflect.get(bullmq, name)
    if (typeof type === 'function' && error instanceof type) return name
  }
  return (error as Error | null | undefined)?.name ?? ''
}
