// Leader election: one replica works, and a standby takes over when the leader's term ends.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const STEPS = 3 // A real service loops until it shuts down.

async function replica(number) {
  // Use a separate client to simulate a separate machine.
  const client = new Client(nodes)
  const election = client.elect('example:scheduler')
  let steps = 0
  // An outage can end a term, so wait for the next term in a loop.
  while (steps < STEPS) {
    const term = await election.waitUntilLeader()
    console.log(`replica ${number} leads with fencing token ${term.fencingToken}`)
    while (steps < STEPS && term.isHeld) {
      await setTimeout(20) // One step of the leader's work.
      steps++
    }
  }
  // Resigning hands over immediately. After a crash, the standby would wait for the TTL.
  await election.resign()
  await client.close()
  return steps
}

const [first, second] = await Promise.all([1, 2].map(replica))
console.log(`2 replicas, ${first + second} steps`)
