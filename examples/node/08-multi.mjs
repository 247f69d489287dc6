// Multi-lock: lock two accounts together, so that opposite transfers cannot deadlock.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)
// Simulates a database with no concurrency control.
let balances = { ann: 100, bob: 100 }

async function transfer(from, to) {
  const names = [from, to].map((owner) => `example:account:${owner}`)
  // Acquires both locks or neither. A waiter holds neither, so the order of names does not matter.
  await client.multi(names).using(async (guard) => {
    const read = balances
    await setTimeout(1)
    guard.check()
    balances = { ...read, [from]: read[from] - 1, [to]: read[to] + 1 }
  })
}

async function transfers(from, to) {
  for (let sent = 0; sent < 20; sent++) await transfer(from, to)
}

await Promise.all([transfers('ann', 'bob'), transfers('bob', 'ann')])
console.log(`ann ${balances.ann}, bob ${balances.bob}, total ${balances.ann + balances.bob}`)
await client.close()
