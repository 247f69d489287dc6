/**
 * Keeps a copy of a retry's ticket in the queue's Redis, outside the job.
 *
 * BullMQ reports a removal only after it has deleted the job's data. Without the copy, the publisher would know only
 * the job's first ticket, which no longer holds the lock.
 */

import type { Ticket } from '../ticket.js'
import { runScript, type Script } from './scripts.js'

const SAVE: Script = {
  name: 'quorlockSaveRetryTicket',
  // A full server accepts the SET only after another write.
  lua: "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])",
}
const LOAD: Script = { name: 'quorlockLoadRetryTicket', lua: "return redis.call('GET', KEYS[1])" }

/** Other versions read this key, so it must not change. */
export const RETRY_TICKET_KEY = 'quorlock_ticket:'

function keyOf(publication: string): string {
  return RETRY_TICKET_KEY + publication
}

/** Stores `ticket` until it expires. Ignores errors, because the lock of a removed job then expires with its ticket. */
export async function saveRetryTicket(
  worker: object | undefined,
  publication: string | undefined,
  ticket: Ticket,
): Promise<void> {
  if (publication === undefined) return
  const args = [ticket.encode(), Math.ceil(ticket.ttlMs)]
  await runScript(worker, SAVE, [keyOf(publication)], args).catch(() => undefined)
}

/** Returns the ticket of the job's latest retry, or `null` if there is none or it cannot be read. */
export async function loadRetryTicket(
  queue: object | undefined,
  publication: string | undefined,
): Promise<string | null> {
  if (publication === undefined) return null
  const ticket = await runScript(queue, LOAD, [keyOf(publication)]).catch(() => null)
  return typeof ticket === 'string' ? ticket : null
}
