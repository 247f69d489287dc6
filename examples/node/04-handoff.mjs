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

const queue = []
// The job keeps the lock for 30 s in the queue. If the function throws, the lock is released.
const sent = await publisher.mutex('example:payment:42').publish({ ttlMs: 30_000 }, (ticket) => {
  // Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
  queue.push(ticket.encode())
  return ticket
})
if (sent === null) {
  console.log('publisher: the payment is already queued or running')
  process.exit(0)
}
console.log(`publisher: ticket ${sent.id} for ${sent.resource}`)

const [job] = queue
const guard = await consumer.adopt(job)
console.log(
  `consumer: adopted the lock, fencing token increased: ${guard.fencingToken > sent.fencingToken}`,
)
console.log(`delivered twice: ${await refused(job)}`)
await guard.release()
console.log(`delivered later: ${await refused(job)}`)
await Promise.all([publisher, consumer, twin].map((client) => client.close()))
