/**
 * Keeps a published lock in step with the job's data. After `job.updateData()`, a retry may work on another resource
 * than the one that the publisher locked. Only the processor's `key` function can detect that.
 */
import type { Job } from 'bullmq'

import type { Client } from '../client.js'
import { saveData } from './delivery.js'
import { keyNameOf } from './key-name.js'
import { withTicket, type JobLock, type Locked } from './locked-data.js'
import { logToJob, warn } from './log.js'

type Key = (job: Job) => string

/** Returns `undefined` if `key` throws: it may be written only for jobs that are published without a lock. */
function nameOf(job: Job, key: Key): string | undefined {
  try {
    return key(job)
  } catch {
    return undefined
  }
}

/**
 * Records in the job's data that `key` returns the name of the published lock. The mark is stored with the next update
 * of the data. Without it, a different name may only mean that `key` is meant for other jobs in the queue.
 */
export function markKeyed<T>(client: Client, job: Job<Locked<T>>, key: Key | undefined): void {
  const lock = job.data.quorlock
  if (key === undefined || lock.resources !== undefined) return
  const name = nameOf(job, key)
  if (name === lock.resource) {
    job.data = { ...job.data, quorlock: { ...lock, keyed: true } }
  } else if (name !== undefined) {
    const message =
      `the job was published with the lock ${JSON.stringify(lock.resource)}, but key() returned ` +
      `${JSON.stringify(name)}. The job runs under the lock that it was published with. ` +
      `To change the lock of a waiting job, remove the job and publish a new one.`
    logToJob(job, message)
    warn(client, 'QUORLOCK_KEY_MISMATCH', message)
  }
}

/** Returns true if `key` returned the name of the job's lock in an earlier attempt, and no longer does. */
export function hasKeyChanged<T>(job: Job<Locked<T>>, key: Key | undefined): boolean {
  const lock = job.data.quorlock as JobLock | null
  return key !== undefined && lock?.keyed === true && nameOf(job, key) !== lock.resource
}

/** Replaces the job's lock with the one that `key` now returns, which the job has yet to acquire. */
export async function followKey<T>(job: Job<Locked<T>>, key: Key): Promise<void> {
  const resource = keyNameOf(job, key)
  const data = withTicket(job.data, null)
  await saveData(job, { ...data, quorlock: { ...data.quorlock, resource } })
}
