// Read-write lock: many readers share a price list, and one editor updates it exclusively.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)
const list = client.rwlock('example:prices')
// These two values must change together. A read between the two writes would be inconsistent.
let [net, gross] = [100, 119]

async function readFiveTimes() {
  for (let times = 0; times < 5; times++) {
    await list.read().using(async () => {
      const seen = net
      await setTimeout(5)
      if (seen * 119 !== gross * 100) throw new Error('read a partial update')
    })
  }
}

/** Reads concurrently with the readers, and upgrades to a write lock only to change the prices. */
async function edit() {
  await list.upgradeable().using(async (guard) => {
    if (net >= 200) return
    await guard.upgrade()
    net = 200
    await setTimeout(5)
    gross = 238
    await guard.downgrade()
    console.log('prices updated, readers can continue')
  })
}

await Promise.all([readFiveTimes(), readFiveTimes(), readFiveTimes(), edit()])
console.log(`net ${net}, gross ${gross}, no inconsistent reads`)
await client.close()
