/** Finds a ticket that a publisher has stored outside `job.data.quorlock.ticket`, where no worker adopts it. */

import type { Job } from 'bullmq'

import { excerpt } from '../excerpt.js'
import { TICKET_LENGTH_MAX } from '../ticket.js'

/** Matches a whole encoded ticket of any version, without verifying its checksum. */
const TICKET = /^qlt\d+:[\da-f]{24}:\S+:[\da-f]{8}$/

/** How many values of a job's data are checked at most. */
const VALUES_MAX = 100

/** Explains the format in which a job must carry its ticket. */
export const FORMAT_ADVICE =
  'Publish the job with addLocked(), or set job.data.quorlock to { resource: ticket.resource, ticket: ticket.encode() }'

/** Returns the path of a ticket in `data`, such as `job.data.ticket`. Checks the outer fields first. */
export function findTicket(data: unknown): string | undefined {
  const fields: [path: string, value: unknown][] = [['job.data', data]]
  for (const [path, value] of fields) {
    if (typeof value === 'string' && value.length <= TICKET_LENGTH_MAX && TICKET.test(value))
      return excerpt(path)
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) continue
    const names = Array.isArray(value) ? value.keys() : Object.keys(value)
    for (const name of names) {
      if (fields.length >= VALUES_MAX) break
      // The data of a mock job can have getters, which must not be called.
      fields.push([`${path}.${name}`, Object.getOwnPropertyDescriptor(value, name)?.value])
    }
  }
  return undefined
}

const warned = new Set<string>()

/** Warns, once for each queue, if a job without a lock has a ticket elsewhere in its data. */
export function warnOfMisplacedTicket({ data, queueName }: Job): void {
  const path = warned.has(queueName) ? undefined : findTicket(data)
  if (path === undefined) return
  warned.add(queueName)
  process.emitWarning(
    `a job in the queue ${JSON.stringify(queueName)} has a ticket in ${path}, which the processor does not read. ` +
      `Unless your code adopts that ticket, its lock is not released and the job is not recorded as done. ${FORMAT_ADVICE}`,
    { type: 'QuorlockWarning', code: 'QUORLOCK_TICKET_MISPLACED' },
  )
}
