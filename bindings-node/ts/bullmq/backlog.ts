/**
 * Wakes delayed jobs when the lock for their key becomes free.
 *
 * A job whose key is busy is "parked": it is delayed in its queue for a long fallback time, and its worker remembers
 * its id. One background waiter per worker and key acquires the lock, and passes it to the most urgent parked job. The
 * queue always owns the job, so losing the state in this file only delays the job until its fallback time.
 */

import { randomInt } from 'node:crypto'
import { setTimeout as later } from 'node:timers/promises'

import { DelayedError, Job, Queue, type Worker } from 'bullmq'

import type { Client } from '../client.js'
import { ClientClosedError, QuorumUnavailableError } from '../errors.js'
import type { Guard } from '../guard.js'
import type { Lock } from '../lock.js'
import type { AcquireOptions } from '../options.js'
import { warn } from './log.js'
import { canRequeue } from './requeue.js'
import { claim, promoteWith, RESERVATION_MS } from './reservation.js'
import { countsStarts, isClosing, workerOf } from './retry.js'

const FALLBACK_MIN_MS = 30_000
const FALLBACK_PER_JOB_MS = 250
const FALLBACK_MAX_MS = 3_600_000
/** The most keys and parked jobs that one worker tracks. Further jobs poll. */
const KEYS_MAX = 1_000
const JOBS_MAX = 100_000
/** How often a waiter forgets the jobs whose fallback time has passed. */
const PRUNE_INTERVAL_MS = 300_000
/** The time between reports of a backlog's size, which `quorlock ls` shows. */
const REPORT_INTERVAL_MS = 2_000
const RETRY_MS = 500
const PROMOTE_MAX_MS = 10_000
/** How long a job that must not be requeued waits before it checks whether its worker is closing. */
const WAIT_IN_WORKER_MS = 2_000

/** The lock that a processor's `key` and `limit` select for a job. */
export interface KeyLock {
  readonly client: Client
  readonly id: string
  readonly lock: Lock<AcquireOptions>
  readonly options: AcquireOptions | undefined
}

interface Parked {
  readonly id: string
  readonly priority: number
  readonly timestamp: number
  readonly attemptsStarted: number
  readonly fallbackAt: number
  /** The job's delay before and after parking. Early versions of BullMQ 5 do not store the second. */
  readonly delays: readonly number[]
}

/** Loads a parked job, unless it has since been removed, replaced, delivered or given another delay. */
async function load(queue: Queue | Worker, parked: Parked): Promise<Job | undefined> {
  const job = parked.fallbackAt > Date.now() ? await Job.fromId(queue, parked.id) : undefined
  if (job?.attemptsStarted !== parked.attemptsStarted) return undefined
  return parked.delays.some((delay) => Math.abs(delay - (job.delay || 0)) < 1_000) ? job : undefined
}

/** The jobs that each worker's running `promoteAll` has yet to promote. */
const unpromoted = new WeakMap<Worker, (readonly Parked[])[]>()

/**
 * Promotes the jobs that are still parked, with one temporary connection for all keys. The worker may be closing its
 * own connection. A command after its `QUIT` would reset that connection, and discard unread replies.
 */
async function promoteAll(
  worker: Worker,
  parked: readonly Parked[],
  onError: (error: unknown) => void,
): Promise<void> {
  if (unpromoted.get(worker)?.push(parked) !== undefined) return
  const { connection, prefix = 'bull' } = worker.opts
  const options = { connection, prefix, skipMetasUpdate: true, skipVersionCheck: true }
  // From BullMQ 6 on, a worker can have a custom backend.
  const { backendFactory } = worker as unknown as { backendFactory?: never }
  const queue = new Queue(worker.name, options, backendFactory).on('error', onError)
  const batches = [parked]
  unpromoted.set(worker, batches)
  const promote = async (entry: Parked): Promise<void> => (await load(queue, entry))?.promote()
  while (batches.length > 0) {
    await Promise.race([
      Promise.allSettled(batches.splice(0).flat().map(promote)),
      later(PROMOTE_MAX_MS, undefined, { ref: false }),
    ])
  }
  unpromoted.delete(worker)
  await queue.close().catch(() => undefined)
}

/** The backlogs of each worker, by lock id. */
const backlogs = new WeakMap<Worker, Map<string, Backlog>>()

function backlogsOf(worker: Worker): Map<string, Backlog> {
  const known = backlogs.get(worker)
  if (known !== undefined) return known
  const created = new Map<string, Backlog>()
  backlogs.set(worker, created)
  worker.once('closing', () => {
    for (const backlog of created.values()) backlog.close()
  })
  return created
}

/** The running waiters and promotions of each worker. BullMQ's `close()` does not wait for them. */
const tasks = new WeakMap<Worker, Set<Promise<void>>>()

function track(worker: Worker, task: Promise<void>): void {
  const running = tasks.get(worker) ?? new Set()
  tasks.set(worker, running.add(task))
  void task.finally(() => running.delete(task))
}

/** Waits up to 10 s until a closed worker has promoted its parked jobs and passed on its locks. */
export async function waitForPromotions(worker: Worker): Promise<void> {
  const running = tasks.get(worker)
  if (running === undefined) return
  await Promise.race([
    Promise.allSettled(running),
    later(PROMOTE_MAX_MS, undefined, { ref: false }),
  ])
}

/** Returns false for a sandboxed job and for a mock job, because neither has access to its worker. */
export function canPark(job: Job): boolean {
  return canRequeue(job) && 'getNextJob' in (workerOf(job) ?? {})
}

/** Acquires the lock for a job that can be parked. Returns `null` if the lock is busy. */
export async function acquireForJob(
  job: Job,
  key: KeyLock,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  if (job.attemptsStarted > 1) {
    const reserved = await claim(key.client, job, key.id, key.options)
    if (reserved !== null) return reserved
  } else if (backlogsOf(workerOf(job) as Worker).get(key.id)?.isWaiting === true) {
    return null
  }
  const guard = await key.lock.tryAcquire(key.options)
  return guard ?? (countsStarts(job) ? waitFor(key, WAIT_IN_WORKER_MS, signal) : null)
}

/** Parks the job and throws `DelayedError`. Returns without parking if the worker cannot track another job. */
export async function park(job: Job, token: string | undefined, key: KeyLock): Promise<void> {
  const worker = workerOf(job) as Worker
  const all = backlogsOf(worker)
  let total = 0
  for (const { size } of all.values()) total += size
  if (isClosing(job) || total >= JOBS_MAX || (all.size >= KEYS_MAX && !all.has(key.id))) return
  const { id = '', timestamp, attemptsStarted } = job
  // Adding the job's age doubles the delay each time that the job returns too early.
  const isRequeued = attemptsStarted > job.attemptsMade + 1
  const ageMs = isRequeued ? Math.max(Date.now() - timestamp - (job.opts.delay ?? 0), 0) : 0
  const delayMs = FALLBACK_MIN_MS + FALLBACK_PER_JOB_MS * (all.get(key.id)?.size ?? 0) + ageMs
  const fallbackAt = Date.now() + Math.min(delayMs, FALLBACK_MAX_MS)
  const delays = [job.delay || 0, fallbackAt - Date.now()]
  await job.moveToDelayed(fallbackAt, token)
  if (isClosing(job)) {
    await job.promote().catch(() => undefined)
  } else {
    // Early versions of BullMQ 5 have the priority only in the options.
    const priority = (job as Partial<Job>).priority ?? job.opts.priority ?? 0
    const backlog = all.get(key.id) ?? new Backlog(worker, key)
    backlog.add({ id, priority, timestamp, attemptsStarted, fallbackAt, delays })
    if (!all.has(key.id)) track(worker, backlog.run(all))
  }
  throw new DelayedError()
}

/** Waits up to `ms` for the lock. The metrics count neither a waiter nor a timeout, because a backlog is healthy. */
async function waitFor(
  { lock, options }: KeyLock,
  ms: number,
  signal: AbortSignal | undefined,
): Promise<Guard | null> {
  signal?.throwIfAborted()
  const controller = new AbortController()
  const cancel = (): void => {
    controller.abort()
  }
  const timer = setTimeout(cancel, ms)
  signal?.addEventListener('abort', cancel)
  try {
    // The client may come from an older copy of this package.
    const method = 'acquireInBackground' in lock ? 'acquireInBackground' : 'acquire'
    return await lock[method]({ ...options, waitMs: FALLBACK_MAX_MS, signal: controller.signal })
  } catch (error) {
    if (controller.signal.aborted) return null
    throw error
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', cancel)
  }
}

/** The jobs that one worker has parked for one lock, and their background waiter. */
class Backlog {
  /** True while the waiter is acquiring the lock. */
  isWaiting = false
  readonly #worker: Worker
  readonly #key: KeyLock
  readonly #closed = new AbortController()
  /** Sorted by priority, and then by age. */
  #parked: Parked[] = []
  #prunedAt = Date.now()
  #reportId: number | undefined
  /** The recently promoted jobs, oldest first. */
  readonly #promoted: { readonly id: string; readonly at: number }[] = []

  constructor(worker: Worker, key: KeyLock) {
    this.#worker = worker
    this.#key = key
  }

  get size(): number {
    return this.#parked.length
  }

  add(job: Parked): void {
    let [low, high] = [0, this.size]
    while (low < high) {
      const middle = (low + high) >>> 1
      const { priority, timestamp } = this.#parked[middle] ?? job
      if ((priority - job.priority || timestamp - job.timestamp) <= 0) low = middle + 1
      else high = middle
    }
    this.#parked.splice(low, 0, job)
  }

  /** Stops the waiter, and promotes the parked jobs so that other workers take them over. */
  close(): void {
    this.#closed.abort()
    if (this.size === 0) return
    const promotions = promoteAll(this.#worker, this.#parked.splice(0), this.#warn)
    track(this.#worker, promotions.catch(this.#warn))
  }

  readonly #warn = (error: unknown): void => {
    warn(this.#key.client, 'QUORLOCK_JOBS_PUT_OFF', `cannot wake delayed jobs: ${String(error)}`)
  }

  /** Wakes jobs until none is parked. The backlog is registered in `all` during that time. */
  async run(all: Map<string, Backlog>): Promise<void> {
    all.set(this.#key.id, this)
    const reports = setInterval(() => void this.#report(), REPORT_INTERVAL_MS).unref()
    while (this.size > 0) {
      try {
        await this.#wakeNext()
      } catch (error) {
        if (error instanceof ClientClosedError || this.#closed.signal.aborted) break
        this.#warn(error)
        await later(RETRY_MS)
        // After other errors, the jobs return and acquire the lock themselves.
        if (!(error instanceof QuorumUnavailableError)) break
      }
      if (Date.now() - this.#prunedAt >= PRUNE_INTERVAL_MS) this.#prune()
    }
    all.delete(this.#key.id)
    this.close()
    clearInterval(reports)
    if (this.#reportId !== undefined) await this.#report()
  }

  /** Publishes the backlog's size. A failure affects only listings. */
  async #report(): Promise<void> {
    const { lock } = this.#key
    // A job that returned at its fallback time may have been parked again.
    const now = Date.now()
    const jobs = this.#parked.filter(({ fallbackAt }) => fallbackAt > now).length
    this.#reportId ??= randomInt(2 ** 32)
    // The client may come from an older copy of this package.
    if ('reportParked' in lock) await lock.reportParked(this.#reportId, jobs).catch(() => undefined)
  }

  async #wakeNext(): Promise<void> {
    if (await this.#isQueueSlow())
      return later(RETRY_MS, undefined, { signal: this.#closed.signal })
    this.isWaiting = true
    const guard = await waitFor(this.#key, PRUNE_INTERVAL_MS, this.#closed.signal).finally(() => {
      this.isWaiting = false
    })
    if (guard === null) return
    try {
      if (!(await this.#isQueueSlow())) await this.#passOn(guard)
    } finally {
      await guard[Symbol.asyncDispose]()
    }
  }

  /** Passes `guard` to the first job that has been neither removed nor delivered since it was parked. */
  async #passOn(guard: Guard): Promise<void> {
    for (let next = this.#parked[0]; next !== undefined; next = this.#parked[0]) {
      const job = await load(this.#worker, next)
      if (this.#closed.signal.aborted) return
      const isParked = job !== undefined
      if (isParked) {
        this.#promoted.push({ id: next.id, at: Date.now() })
        await promoteWith(this.#key.client, job, this.#key.id, guard)
      }
      this.#parked.splice(this.#parked.indexOf(next), 1)
      if (isParked) return
    }
  }

  /**
   * Returns true if a promoted job is still waiting for a worker after `RESERVATION_MS`, as in a long or paused
   * queue. The lock must then stay free. Otherwise each job would find the lock reserved for a job behind it.
   */
  async #isQueueSlow(): Promise<boolean> {
    for (let first = this.#promoted[0]; first !== undefined; first = this.#promoted[0]) {
      if (Date.now() - first.at < RESERVATION_MS) break
      if (['waiting', 'prioritized'].includes(await this.#handle(first.id).getState())) return true
      this.#promoted.shift()
    }
    return false
  }

  #prune(): void {
    this.#prunedAt = Date.now()
    this.#parked = this.#parked.filter(({ fallbackAt }) => fallbackAt > this.#prunedAt)
  }

  /** Returns an object for calling methods on a stored job, without loading the job. */
  #handle(id: string): Job {
    return new Job(this.#worker, '', {}, {}, id)
  }
}
