// Leader election: one process leads, and a standby takes over when the leader resigns.
import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const [one, other] = [new Client(nodes), new Client(nodes)]

const first = one.elect('example:scheduler')
const tenure = await first.waitUntilLeader()
// The second candidate now waits for leadership in the background.
const second = other.elect('example:scheduler')
console.log(`first leads: ${first.isLeader}, second leads: ${second.isLeader}`)

// Check leadership before each step. To cancel running work, use `tenure.signal`.
tenure.check()
await first.resign()
console.log(`first lost leadership: ${tenure.loss}`)

const next = await second.waitUntilLeader()
console.log(`second leads, fencing token increased: ${next.fencingToken > tenure.fencingToken}`)
await second.resign()
await Promise.all([one.close(), other.close()])
