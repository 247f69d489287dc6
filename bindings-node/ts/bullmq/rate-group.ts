/** Computes a job's group. The groups in a rate's line take turns. */

import type { Job } from 'bullmq'

import { keyOf } from './key.js'
import { typeOf, type JobLock } from './locked-data.js'
import type { QueuedJob } from './queued-job.js'

/** Returns the group of a job. Without a `tenant`, the job counts by its queue and its name. */
export function groupOf<T, R>({ job, queueName }: QueuedJob<T, R>, tenant: string): string {
  // A sandboxed job may have its priority only in `opts`, and a mock job may lack any field.
  const { name = '', priority, opts } = job as Partial<Job>
  const label = [priority, opts?.priority].find(Number.isInteger) ?? 0
  return `${label}:${tenant || `${queueName}:${name}`}`
}

/**
 * Returns the part of a job's lock name that its tenant's other jobs share, or an empty string.
 *
 * A run-once lock or a published mutex belongs to one job, so `charge:acme:42` counts as `charge:acme`. A multi-resource
 * lock counts by its first name.
 *
 * @param key the result of the processor's `key`, or `null`. Throws if it is invalid.
 */
export function tenantOf(key: unknown, published: JobLock | undefined): string {
  if (key !== null) {
    const { name, once } = keyOf(key)
    return once === undefined ? name : withoutLastPart(name)
  }
  if (published === undefined) return ''
  const { resource, resources, permits, mode } = published
  // Other publishers do not repeat the ticket's type in the job's data.
  const { type } = typeOf(published.ticket)
  if ((permits ?? mode) !== undefined || type === 'semaphore' || type === 'rwlock') return resource
  const [first = resource] = resources ?? (type === 'multi' ? resource.split(', ') : [])
  return withoutLastPart(first)
}

function withoutLastPart(name: string): string {
  return name.slice(0, Math.max(name.lastIndexOf(':'), 0))
}
