// Run once: three schedulers start the same report, and only one of them completes it.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)
// Retention: after the job completes, no process runs it again for this long.
const report = client.once('example:report:2026-11-24', 10_000)
let written = 0

async function schedule(scheduler) {
  // If the callback throws, the job is not marked as done, so the next scheduler runs it.
  const wrote = await report.run(async () => {
    console.log(`scheduler ${scheduler} writes the report`)
    await setTimeout(20)
    written++
  })
  if (!wrote) console.log(`scheduler ${scheduler}: already done`)
}

await Promise.all([1, 2, 3].map(schedule))
console.log(`times written: ${written}`)
console.log(`done: ${await report.isDone()}`)
await client.close()
