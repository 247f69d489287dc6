// Limits per key: a BullMQ processor runs at most two jobs for each customer.
// This example needs no queue, so it calls the processor directly. In an application, pass it to `new Worker()`.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)
const running = { acme: 0, globex: 0 }
const most = { acme: 0, globex: 0 }

async function importFile({ data: { customer } }) {
  most[customer] = Math.max(most[customer], ++running[customer])
  await setTimeout(200)
  running[customer]--
}

const processor = lockedProcessor(client, importFile, {
  key: (job) => `example:customer:${job.data.customer}`,
  limit: 2,
  // Without a queue to return to, a job must wait for its permit. Omit this option in a real worker.
  acquire: { waitMs: 30_000 },
})

const customers = ['acme', 'acme', 'acme', 'acme', 'acme', 'globex']
await Promise.all(customers.map((customer) => processor({ data: { customer } })))
console.log(`most concurrent jobs: acme ${most.acme}, globex ${most.globex}`)
await client.close()
