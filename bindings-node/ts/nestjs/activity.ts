/** Reports whether an application that is shutting down still has requests or queue jobs. */

import type { Server } from 'node:http'

/**
 * What an application is doing, apart from its hooks and its background work.
 *
 * - `finishing`: it runs its last requests or jobs, and accepts no more of them.
 * - `serving`: it has open connections and accepts new requests, which may never stop arriving.
 * - `idle`: it has no requests and no jobs.
 */
export type Activity = 'finishing' | 'serving' | 'idle'

/**
 * Returns a function that reports the current activity. Poll that function, because the server counts its connections
 * asynchronously.
 *
 * @param closing a promise for each worker, which resolves when the worker's last job has ended
 */
export function watchActivity(
  server: Partial<Server> | undefined,
  closing: readonly Promise<unknown>[],
): () => Activity {
  let hasJobs = true
  void Promise.allSettled(closing).then(() => (hasJobs = false))
  let hasConnections = false
  server?.on?.('connection', () => (hasConnections = true))
  return () => {
    server?.getConnections?.((_, count) => (hasConnections = count > 0))
    if (hasJobs) return 'finishing'
    if (!hasConnections) return 'idle'
    return server?.listening === true ? 'serving' : 'finishing'
  }
}
