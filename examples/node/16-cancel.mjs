// Cancelling: a new run breaks the lock of an older run, which stops at its next check.
import { setTimeout as sleep } from 'node:timers/promises'

import { Client, LeaseLostError } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes, { ttlMs: 3_000 })

async function buildPreview(steps) {
  await client.breakLock('example:preview:42', { reason: 'a newer run started' })
  try {
    await client.mutex('example:preview:42').using({ waitMs: 30_000 }, async (guard) => {
      for (let step = 0; step < steps; step++) {
        guard.check()
        await sleep(100) // One step of your work goes here.
      }
    })
    return 'finished'
  } catch (error) {
    if (error instanceof LeaseLostError && error.loss === 'broken') return 'cancelled'
    throw error
  }
}

const older = buildPreview(200)
while ((await client.inspect('example:preview:42')).state === 'free') await sleep(100) // Let the older run start.
const newer = await buildPreview(1)
console.log(`older run: ${await older}, newer run: ${newer}`)
await client.close()
