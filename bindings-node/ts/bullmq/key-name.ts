/** Calls a processor's `key` function and validates its result. */

import { inspect } from 'node:util'

import type { Job } from 'bullmq'

import { invalid } from '../errors.js'
import { computedNameOf } from '../names.js'

/** Returns the lock name that `key` computes for `job`. Throws if the result is not a valid name. */
export function keyNameOf(job: Job, key: (job: Job) => unknown): string {
  const name = key(job)
  if (typeof name === 'string') return computedNameOf('processor.key', name)
  // Omit an object's contents, because job data can contain secrets.
  const returned = inspect(name, { depth: -1 })
  throw invalid(
    'processor.key',
    `the function returned ${returned}, but must return a string. It receives the job, whose data is in job.data. ` +
      'Example: key: (job) => `customer:${job.data.customer}`',
  )
}
