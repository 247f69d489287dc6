/** Finds the BullMQ workers of an application, and closes them before its shutdown hooks run. */

import { setTimeout as later } from 'node:timers/promises'

/** How long a forced close waits for an idle worker that is already closing its connections. */
const DISCONNECT_MS = 100

/** The public members of BullMQ's `Worker` that this module uses. `bullmq` is optional. */
interface Worker {
  closing: Promise<void> | undefined
  close(force?: boolean): Promise<void>
  isRunning(): boolean
  emit(event: string, ...args: unknown[]): boolean
}

/** Starts to close the workers of `providers`. Returns a promise for each worker, which resolves when it has closed. */
export function closeWorkers(providers: Iterable<unknown>): Promise<void>[] {
  // `useExisting` lists one processor under several tokens.
  const workers = new Set([...providers].flatMap((instance) => workerOf(instance) ?? []))
  return [...workers].map(closeEarly)
}

/** Returns the BullMQ worker of a `@Processor()` instance, including a request-scoped one. */
function workerOf(instance: unknown): Worker | undefined {
  if (typeof instance !== 'object' || instance === null) return undefined
  // Match `WorkerHost` by its members, because @nestjs/bullmq is optional and minifiers rename classes. Its `_worker`
  // is set when the worker starts.
  if (!Object.hasOwn(instance, '_worker') || !('worker' in instance && 'process' in instance))
    return undefined
  const { _worker: worker } = instance as { _worker?: (Worker & { getNextJob?: unknown }) | null }
  return typeof worker?.getNextJob === 'function' ? worker : undefined
}

/**
 * Closes `worker` gracefully. BullMQ reads `force` only in the first call of `close()`, so this function makes the
 * application's next call count as the first.
 */
function closeEarly(worker: Worker): Promise<void> {
  const isClosedByApplication = worker.closing !== undefined
  const closed = worker.close()
  if (isClosedByApplication || worker.closing === undefined) return closed
  const close = worker.close.bind(worker)
  let isFirst = true
  return new Promise((resolve, reject) => {
    closed.then(resolve, reject)
    worker.close = (...args) => {
      const isForced = isFirst && Boolean(args[0])
      isFirst = false
      if (!isForced) return close(...args)
      cancelGracefulClose(worker)
      const forced = close(...args)
      forced.then(resolve, reject)
      return forced
    }
  })
}

/** Makes the next call of `close()` independent of the graceful close that is in progress. */
function cancelGracefulClose(worker: Worker): void {
  if (!worker.isRunning()) {
    // No job is left, but a graceful disconnect blocks while Redis is unreachable.
    worker.closing = Promise.race([worker.closing, later(DISCONNECT_MS)])
    return
  }
  worker.closing = undefined
  // Each of the two calls emits `closing` and `closed`.
  const emit = worker.emit.bind(worker)
  let closedCount = 0
  worker.emit = (event, ...args) => {
    const isRepeated = event === 'closing' || (event === 'closed' && ++closedCount > 1)
    return !isRepeated && emit(event, ...args)
  }
}
