/** Detects whether a worker's queue is busy, which means that a promoted job would have to wait behind other jobs. */

import { setTimeout as later } from 'node:timers/promises'

import { Queue, type Worker } from 'bullmq'

/** A queue is busy if it does not become empty within this time. A busy queue is then checked at this interval. */
const CHECK_MS = 100

/** Returns the number of jobs that wait for a worker, or 0 after an error. The promotion reports a lasting error. */
async function countWaiting(worker: Worker): Promise<number> {
  // A worker has no getters, but it has the connection and the key names that they use.
  const sanitizeJobTypes: unknown = Reflect.get(Queue.prototype, 'sanitizeJobTypes')
  const getters: unknown = Object.assign(Object.create(worker), { sanitizeJobTypes })
  const counts = await Queue.prototype.getJobCounts
    .call(getters, 'waiting', 'prioritized')
    .catch(() => ({}))
  return Object.values<number>(counts).reduce((sum, count) => sum + count, 0)
}

/** The state of one worker's queue, which all backlogs of the worker share. */
export class QueueLoad {
  /** True if jobs were waiting at the last check. */
  isBusy = false
  readonly #worker: Worker
  /** Called when the queue stops being busy. */
  readonly #onEmpty: () => void
  #check: Promise<boolean> | undefined
  #timer: NodeJS.Timeout | undefined

  constructor(worker: Worker, onEmpty: () => void) {
    this.#worker = worker
    this.#onEmpty = onEmpty
    worker.on('drained', () => {
      if (this.isBusy) void this.isEmpty()
    })
  }

  /** Checks the queue. Concurrent callers share one check. */
  isEmpty(): Promise<boolean> {
    return (this.#check ??= this.#read().finally(() => (this.#check = undefined)))
  }

  /** Checks the queue repeatedly while it is busy and `isNeeded` returns true. */
  watch(isNeeded: () => boolean): void {
    this.#timer ??= setInterval(() => {
      if (this.isBusy && isNeeded()) return void this.isEmpty()
      clearInterval(this.#timer)
      this.#timer = undefined
    }, CHECK_MS).unref()
  }

  async #read(): Promise<boolean> {
    const wasBusy = this.isBusy
    // An idle worker needs a moment to fetch a job that was just added.
    const deadline = performance.now() + (wasBusy ? 0 : CHECK_MS)
    // A command after the `QUIT` of a closing worker would reset its connection.
    while (this.#worker.closing === undefined && (await countWaiting(this.#worker)) > 0) {
      if (performance.now() >= deadline) {
        this.isBusy = true
        return false
      }
      await later(1)
    }
    this.isBusy = false
    if (wasBusy) this.#onEmpty()
    return true
  }
}
