/** Keeps requeues from consuming BullMQ's rate limit. BullMQ counts each delivery, and has no call to undo that. */

import type { Job, WorkerOptions } from 'bullmq'

import { workerOf } from './retry.js'

const COMMAND = 'quorlockRefundDelivery'

/** Decrements the limiter's counter, unless its period began after the delivery. A queue's global limit has priority. */
const SCRIPT = `
local duration = tonumber(redis.call('HGET', KEYS[2], 'duration') or ARGV[1])
local count = tonumber(redis.call('GET', KEYS[1]) or 0)
if count > 0 and duration - redis.call('PTTL', KEYS[1]) >= tonumber(ARGV[2]) then
  redis.call('DECR', KEYS[1])
end`

/** The Redis client of a worker. Older versions of BullMQ expose ioredis, which has no `runCommand`. */
interface Connection {
  defineCommand(name: string, definition: { numberOfKeys: number; lua: string }): void
  runCommand?(name: string, args: string[]): Promise<unknown>
  [COMMAND]?(args: string[]): Promise<unknown>
}

interface WorkerInternals {
  readonly opts: WorkerOptions
  readonly client?: Promise<Connection>
  getBackend?(): { readonly client?: Promise<Connection> }
  toKey(name: string): string
}

const prepared = new WeakSet<Connection>()

/** Removes a delivery from the rate limiter's count. `deliveredAt` is a value of `performance.now()`. */
export async function refundDelivery(job: Job, deliveredAt: number): Promise<void> {
  const worker = workerOf(job) as WorkerInternals | undefined
  const connection = await (worker?.getBackend?.() ?? worker)?.client
  if (worker === undefined || connection === undefined) return
  if (!prepared.has(connection)) connection.defineCommand(COMMAND, { numberOfKeys: 2, lua: SCRIPT })
  prepared.add(connection)
  const times = [worker.opts.limiter?.duration ?? 0, Math.floor(performance.now() - deliveredAt)]
  const args = [worker.toKey('limiter'), worker.toKey('meta'), ...times.map(String)]
  await (connection.runCommand?.(COMMAND, args) ?? connection[COMMAND]?.(args))
}
