/** Reports problems with jobs, as rate-limited process warnings and as lines in the job's BullMQ log. */

import type { Job } from 'bullmq'

import { identityOf } from '../identity.js'

/** The minimum interval between two warnings with the same source and code. */
const WARN_INTERVAL_MS = 60_000

const warned = new WeakMap<object, Map<string, number>>()

/** Emits a process warning, at most once a minute for each `source` and `code`. */
export function warn(source: object, code: string, message: string): void {
  const now = Date.now()
  const key = identityOf(source)
  const times = warned.get(key) ?? new Map<string, number>()
  if (now - (times.get(code) ?? -Infinity) < WARN_INTERVAL_MS) return
  warned.set(key, times.set(code, now))
  process.emitWarning(message, { type: 'QuorlockWarning', code })
}

/** Appends a line to the job's log. A failed write does not fail the job. */
export function logToJob(job: Job, line: string): void {
  const write = async (): Promise<unknown> => (job as Partial<Job>).log?.(`quorlock: ${line}`)
  write().catch(() => undefined)
}
