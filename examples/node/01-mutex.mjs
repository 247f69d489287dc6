// Mutex: ten tasks increment a shared counter with a non-atomic read and write.
//
// Without the lock, most increments would be lost. Each worker uses a separate client to simulate a
// separate process.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

let balance = 0

async function addTen() {
  const client = new Client(nodes)
  const account = client.mutex('example:account:7')
  for (let added = 0; added < 10; added++) {
    // Wait up to 10 s for the lock. Waiters from all clients are served in FIFO order.
    await account.using({ waitMs: 10_000 }, async (guard) => {
      const seen = balance
      await setTimeout(1)
      // Check the lock before writing. The check fails if the lock was lost.
      guard.check()
      balance = seen + 1
    })
  }
  await client.close()
}

await Promise.all(Array.from({ length: 10 }, addTen))
console.log(`balance ${balance} of 100`)
