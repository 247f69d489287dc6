// Handoff: a publisher acquires a lock and passes it to a consumer, which releases it.
//
// The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
// consumer can adopt the lock.
import { Client, NotHeldError } from 'quorlock'

import { nodes } from './nodes.mjs'

const [publisher, consumer, twin] = Array.from({ length: 3 }, () => new Client(nodes))

/** Tries to adopt the ticket again, and returns the reason for the rejection. */
async function refused(ticket) {
  try {
    await twin.adopt(ticket)
    return 'ERROR: adopted the same ticket twice'
  } catch (error) {
    if (!(error instanceof NotHeldError)) throw error
    return error.ticketState
  }
}

const held = await publisher.mutex('example:payment:42').acquire({ waitMs: 10_000 })
// The ticket is valid for 30 s. After this call, the publisher's guard no longer holds the lock.
const ticket = await held.detach({ ttlMs: 30_000 })
console.log(`publisher: ticket ${ticket.id} for ${ticket.resource}`)

// Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
const job = ticket.encode()

const guard = await consumer.adopt(job)
console.log(
  `consumer: adopted the lock, fencing token increased: ${guard.fencingToken > held.fencingToken}`,
)
console.log(`delivered twice: ${await refused(job)}`)
await guard.release()
console.log(`delivered later: ${await refused(job)}`)
await Promise.all([publisher, consumer, twin].map((client) => client.close()))
