/**
 * Keeps a job's place in the line for its lock while the job is requeued.
 *
 * The engine numbers the jobs that find a lock held, and computes when each job should return. That number is the job's
 * turn. It is stored as a line in the job's BullMQ log, and not in `job.data`. Data may be of any type, applications
 * copy it and compute keys from it, and an update could overwrite a ticket that a stalled worker has just stored.
 *
 * The turn is only a hint. A job that loses its turn starts later, but never without its lock.
 */

import { Queue, type Job } from 'bullmq'

import type { Guard } from '../guard.js'
import type { Mutex } from '../mutex.js'
import type { AcquireOptions } from '../options.js'
import type { Semaphore } from '../semaphore.js'
import { logToJob } from './log.js'
import { canRequeue } from './requeue.js'
import { workerOf } from './retry.js'

/** Matches the two log lines that this file writes. Other versions read these lines, so they must not change. */
const TURN_LINE = /^quorlock: (waiting for|acquired) lock (".*") with turn (\d{1,16})$/s

/** How many of the newest log lines are searched. A wrapper of the processor may log each delivery. */
const SEARCHED_LINES = 20

/** Returns false for a sandboxed job and for a mock job, because neither can read its log. */
export function canStoreTurn(job: Job): boolean {
  return canRequeue(job) && workerOf(job) !== undefined
}

/** The turn of a job during one delivery. */
export class Turn {
  readonly #job: Job
  /** True until the job may have a stored turn. It saves reading the log on the first delivery. */
  #isNew: boolean
  #delayMs: number | undefined

  constructor(job: Job) {
    this.#job = job
    this.#isNew = job.attemptsStarted === 1
  }

  /** Acquires `lock` if it is the job's turn. Otherwise stores the job's turn and returns `null`. */
  async acquire(lock: Mutex | Semaphore, options: AcquireOptions): Promise<Guard | null> {
    const name = JSON.stringify(lock.name)
    const stored = this.#isNew ? undefined : await this.#stored(name)
    this.#isNew = false
    const result = await lock.acquireInTurn(stored, options)
    if (!Array.isArray(result)) {
      // This line ends the turn, so that a retry of the job does not inherit it.
      if (stored !== undefined) logToJob(this.#job, `acquired lock ${name} with turn ${stored}`)
      return result
    }
    const [turn, delayMs] = result
    this.#delayMs = Math.ceil(delayMs)
    if (turn !== stored) {
      const line = `quorlock: waiting for lock ${name} with turn ${turn}`
      await this.#job.log(line).catch(() => undefined)
    }
    return null
  }

  /** Returns the milliseconds until the job's turn, once after each call of `acquire` that returned `null`. */
  takeDelayMs(): number | undefined {
    const delayMs = this.#delayMs
    this.#delayMs = undefined
    return delayMs
  }

  /** Returns the job's turn for the lock whose quoted name is `name`, or `undefined` if the job has no valid turn. */
  async #stored(name: string): Promise<number | undefined> {
    const job = this.#job
    // A worker has no `getJobLogs`, but it has the connection and the key names that the method uses.
    const { logs } = await Queue.prototype.getJobLogs
      .call(workerOf(job), job.id ?? '', 0, SEARCHED_LINES - 1, false)
      .catch(() => ({ logs: [] }))
    const newest = logs.map((line) => TURN_LINE.exec(line)).find((match) => match !== null)
    if (newest?.[1] !== 'waiting for' || newest[2] !== name) return undefined
    const turn = Number(newest[3])
    return Number.isSafeInteger(turn) ? turn : undefined
  }
}
