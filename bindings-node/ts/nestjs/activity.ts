/** Reports whether an application that is shutting down still has requests or queue jobs. */

import type { Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'

/** A job's guard, or its equivalent for a job without a lock. `leftMs` is 0 once the job no longer counts. */
export interface RunningJob {
  readonly leftMs: number
}

/**
 * Returns true while requests or jobs are running. With `isLate`, new requests no longer count if the server still
 * accepts them after the last job, because they may never stop arriving.
 *
 * `jobs` are the jobs of one client that NestJS does not manage. They count for all clients until they end.
 */
export type Activity = (isLate: boolean, jobs: readonly RunningJob[]) => boolean

/** The latest response on each open connection, by server. */
const responses = new WeakMap<object, Map<Socket, ServerResponse>>()

/** Starts to track the requests of `server`. Call it before the server listens. */
export function watchRequests(server: Partial<Server> | undefined): void {
  if (server === undefined) return
  const latest = new Map<Socket, ServerResponse>()
  responses.set(server, latest)
  server.prependListener?.('request', ({ socket }, response) => {
    if (!latest.has(socket)) socket.once('close', () => latest.delete(socket))
    latest.set(socket, response)
  })
}

/** @param closing a promise for each worker, which resolves when the worker's last job has ended */
export function watchActivity(
  server: Partial<Server> | undefined,
  closing: readonly Promise<unknown>[],
): Activity {
  let hasJobs = true
  void Promise.allSettled(closing).then(() => (hasJobs = false))
  const latest = server && responses.get(server)
  let counted = [...(latest ?? [])]
  const unmanaged = new Set<RunningJob>()
  return (isLate, jobs) => {
    // A consumer that still starts jobs this late has not been closed, and may never stop.
    if (!isLate) for (const job of jobs) unmanaged.add(job)
    for (const job of unmanaged) if (job.leftMs === 0) unmanaged.delete(job)
    if (!isLate || hasJobs || server?.listening !== true) counted = [...(latest ?? [])]
    return (
      hasJobs ||
      unmanaged.size > 0 ||
      counted.some(([socket, { writableEnded }]) => !writableEnded && latest?.has(socket))
    )
  }
}
