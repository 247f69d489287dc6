/**
 * Publishes BullMQ jobs that carry a lock.
 *
 * The publisher detaches its lock into a ticket (a string with which a worker takes over the lock) and stores the
 * ticket in `job.data.quorlock`. If the job is not added, the lock is released.
 */

import { randomUUID } from 'node:crypto'

import type { Job, JobsOptions } from 'bullmq'

import { invalid } from '../errors.js'
import type { Guard } from '../guard.js'
import * as input from '../input.js'
import { TTL_MAX_MS } from '../option-types.js'
import type { AcquireOptions } from '../options.js'
import type { Mutex } from '../mutex.js'
import type { Ticket } from '../ticket.js'
import { checkMethods } from './arguments.js'
import { releaseTicket, trackPublished } from './removed-jobs.js'
import { kindOf, DEFAULT_QUEUE_WAIT_MS, type Locked } from './locked-data.js'
import { recordOwner, markedOptions } from './ownership.js'

/** Options of {@link addLocked} and {@link addWithGuard}. */
export interface PublishOptions {
  /**
   * How long the job keeps its lock while it waits for a worker, in milliseconds. The job's `delay` is added, up to a
   * total of 24 h. Default: the lock's TTL (10 s unless you set another TTL), or 10 s for a delayed job.
   *
   * Set it higher than the longest wait in your queue. If the lock expires while the job is still queued, a duplicate
   * job can be published. The two jobs then both run, one after the other.
   */
  readonly ttlMs?: number | undefined
  /** The job options to pass to BullMQ's `queue.add`. */
  readonly job?: JobsOptions | undefined
}

const PUBLISH_OPTIONS: ReadonlySet<string> = new Set(['ttlMs', 'job', 'acquire'])

/** The part of a BullMQ `Queue` that publishing uses. Its jobs have data of type `Locked<T>`. */
export interface LockedQueue<T> {
  add(name: string, data: Locked<T>, options?: JobsOptions): Promise<Job<Locked<T>>>
  /** The queue's default job options. Only `delay` is read. */
  readonly defaultJobOptions?: JobsOptions
  getJob(id: string): Promise<{ readonly data: Partial<Locked<object>> } | undefined>
}

/**
 * Acquires `mutex` without waiting, and publishes a job that carries the lock to its worker. The resource stays locked
 * until the job finishes, provided that a worker starts it within `ttlMs`.
 *
 * In addition to the {@link PublishOptions}, `options.acquire` has the options to pass to `mutex.tryAcquire`.
 *
 * ```ts
 * const job = await addLocked(queue, client.mutex(`payment:${order.id}`), 'charge', order, { ttlMs: 600_000 })
 * if (job === null) console.log('already queued or running')
 * ```
 *
 * The lock is released if publishing fails, or if the job is removed through `queue` before it runs. For other ways of
 * removing jobs, see {@link giveBack}. If the publisher crashes, the lock expires after its TTL.
 *
 * A repeatable job cannot carry a lock, because one lock covers one run. Acquire the lock in its processor instead.
 *
 * @returns the job, or `null` if nothing was published. That happens if the lock is held, or if BullMQ already has a
 *   job with the same `jobId` or `deduplication` id. By default, BullMQ keeps completed and failed jobs, so their ids
 *   also prevent a new job from being added.
 * @throws {InvalidArgumentError | QuorumUnavailableError | ClientClosedError}
 */
export async function addLocked<T extends object>(
  queue: LockedQueue<T>,
  mutex: Mutex,
  name: string,
  data: T,
  options: PublishOptions & { readonly acquire?: AcquireOptions | undefined } = {},
): Promise<Job<Locked<T>> | null> {
  checkMethods('mutex', mutex, ['tryAcquire'], 'a lock such as client.mutex(name)')
  checkJob(queue, name, data)
  checkOptions(options)
  const guard = await mutex.tryAcquire(options.acquire)
  return guard === null ? null : addWithGuard(queue, guard, name, data, options)
}

/**
 * Publishes a job that carries a lock that you already hold. Do not use `guard` afterwards: the lock passes to the job,
 * or is released if publishing fails.
 *
 * @returns the job, or `null` if BullMQ already has a job with the same `jobId` or `deduplication` id
 * @throws {InvalidArgumentError | LeaseLostError | NotHeldError | QuorumUnavailableError}
 */
export async function addWithGuard<T extends object>(
  queue: LockedQueue<T>,
  guard: Guard,
  name: string,
  data: T,
  options: PublishOptions = {},
): Promise<Job<Locked<T>> | null> {
  checkMethods('guard', guard, ['detach'], 'the Guard of a held lock')
  const kind = kindOf(guard)
  const ticket = await detachOrRelease(guard, queue, options, () => {
    checkJob(queue, name, data)
  })
  const publication = randomUUID()
  const ttlField = options.ttlMs === undefined ? {} : { ttlMs: options.ttlMs }
  const queueField = queueOf(queue)
  const lock = {
    resource: guard.resource,
    ticket: ticket.encode(),
    publication,
    ...queueField,
    ...ttlField,
    ...kind,
  }
  const jobOptions =
    queueField === undefined ? options.job : markedOptions(options.job, publication)
  try {
    const job = await queue.add(name, { ...data, quorlock: lock }, jobOptions)
    // `add` also returns a job if it ignored a duplicate, so read the job back. A missing job has already finished.
    const stored = await queue.getJob(job.id ?? '')
    if (stored === undefined || stored.data.quorlock?.publication === publication) {
      trackPublished(queue, job.id ?? '', guard.client, ticket)
      if (queueField !== undefined) recordOwner(job)
      return job
    }
  } catch (error) {
    await releaseUnpublished(guard, ticket)
    throw error
  }
  await releaseUnpublished(guard, ticket)
  return null
}

/** Returns the name of a real BullMQ queue. A wrapper may have a different name, or may not pass on unknown options. */
function queueOf(queue: object): { readonly queue: string } | undefined {
  const { name, qualifiedName } = queue as { name?: unknown; qualifiedName?: unknown }
  return typeof name === 'string' && qualifiedName !== undefined ? { queue: name } : undefined
}

function checkJob(queue: unknown, name: unknown, data: unknown): void {
  checkMethods('queue', queue, ['add', 'getJob'], 'a BullMQ Queue')
  input.string('name', name)
  if (typeof data === 'object' && data !== null && !Array.isArray(data)) return
  throw invalid('data', 'must be an object, because the lock is stored in data.quorlock')
}

/** Rejects unknown options, and `repeat`, which would make many runs share one lock. */
function checkOptions(options: PublishOptions): void {
  const { job, ttlMs } = input.options('publish', options, PUBLISH_OPTIONS)
  input.optionalNumber('publish.ttl_ms', ttlMs)
  if (job !== undefined && 'repeat' in job && job.repeat !== undefined) {
    throw invalid(
      'publish.job.repeat',
      'cannot be used. Publishing acquires the lock only once, so all runs of a repeating job would share that lock. Acquire the lock in the processor instead.',
    )
  }
}

/** Validates the arguments and detaches `guard` into a ticket. Releases the lock if either step fails. */
async function detachOrRelease(
  guard: Guard,
  { defaultJobOptions }: Pick<LockedQueue<never>, 'defaultJobOptions'>,
  options: PublishOptions,
  validate: () => void,
): Promise<Ticket> {
  try {
    validate()
    checkOptions(options)
    const delay = options.job?.delay ?? defaultJobOptions?.delay ?? 0
    return await guard.detach({ ttlMs: ticketTtlMs(delay, options.ttlMs) })
  } catch (error) {
    // The caller no longer owns the guard. Without a release, the lock would be renewed until `holdMaxMs`.
    await guard.release().catch(() => undefined)
    throw error
  }
}

/** Returns the ticket TTL for a job that is delayed by `delay` milliseconds. */
function ticketTtlMs(delay: number, ttlMs: number | undefined): number | undefined {
  if (!(delay > 0)) return ttlMs
  const wait = ttlMs ?? DEFAULT_QUEUE_WAIT_MS
  // Do not clamp a `ttlMs` that is too large without the delay: the engine must reject it.
  return Math.max(wait, Math.min(Math.ceil(delay) + wait, TTL_MAX_MS))
}

/**
 * Releases the lock of a job that was not published. If that fails too, the lock expires. The job may have reached the
 * queue despite the error, so its work is not marked as complete.
 */
async function releaseUnpublished(guard: Guard, ticket: Ticket): Promise<void> {
  await releaseTicket(guard.client, ticket).catch(() => false)
}
