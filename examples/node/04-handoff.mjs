// Handoff: a publisher acquires a lock and passes it to a consumer, which does the work.
//
// The lock stays held during the handoff. If the queue delivers the ticket more than once, only one
// consumer does the work.
import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const [publisher, consumer] = [new Client(nodes), new Client(nodes)]
const queue = []

// The job keeps the lock for 30 s in the queue. If the function throws, the lock is released.
const sent = await publisher.mutex('example:payment:42').publish({ ttlMs: 30_000 }, (ticket) => {
  // Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
  queue.push(ticket.encode())
  return ticket.id
})
console.log('publisher:', sent ? `sent ticket ${sent}` : 'the payment is already queued or running')

for (const [index, job] of [...queue, ...queue].entries()) {
  // Acknowledge the job if `handle` resolves. If it rejects, have the job redelivered.
  const result = await consumer.handle(job, async (guard) => `paid ${guard.resource}`)
  console.log(`delivery ${index + 1}:`, result ?? 'already done')
}
await Promise.all([publisher.close(), consumer.close()])
