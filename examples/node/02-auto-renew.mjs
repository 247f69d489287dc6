// Automatic renewal: hold a lock for longer than its TTL.
//
// The TTL is how long the lock stays held after this process crashes. It does not limit how long
// the work can take. Renewal runs on a background thread, so it continues while your code blocks.
import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)
const ttlMs = 1_000
const guard = await client.mutex('example:report').acquire({
  ttlMs,
  waitMs: 10_000,
  // Limit the total hold time, so that a hung process cannot keep the lock forever.
  holdMaxMs: 60_000,
})
guard.signal.addEventListener('abort', () =>
  console.error('lock lost, stop working:', guard.signal.reason),
)

for (let step = 1; step <= 4; step++) {
  // Block the event loop on purpose, to simulate a long computation.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ttlMs)
  guard.check()
  const left = Math.floor(guard.remainingMs)
  console.log(`${step * ttlMs} ms of work, valid for another ${left} ms`)
}
const { result } = await guard.release()
console.log(`held the lock for 4x its TTL, result: ${result}`)
await client.close()
