// Semaphore: ten jobs share three printers, so at most three jobs print concurrently.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const PRINTERS = 3

const client = new Client(nodes)
const printers = client.semaphore('example:printers', PRINTERS)
let [printing, most] = [0, 0]

async function print(job) {
  await printers.using(async (guard) => {
    most = Math.max(most, ++printing)
    // The slot number identifies the printer. No other holder has the same slot.
    console.log(`job ${job} on printer ${guard.slots[0]}`)
    await setTimeout(20)
    printing--
  })
}

await Promise.all(Array.from({ length: 10 }, (_, job) => print(job)))
console.log(`at most ${most} jobs printed concurrently`)

// Maintenance acquires all three permits atomically.
const all = await printers.acquire({ permits: PRINTERS })
console.log(`maintenance holds ${all.slots.length} printers`)
await all.release()
await client.close()
