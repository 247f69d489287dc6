// Fencing: the data store uses fencing tokens to reject writes from a stale lock holder.
//
// A process can pause between checking its lock and writing, and no lock service can prevent that.
// Each new holder gets a larger token, so the store can reject a token below the largest it has
// seen.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

/** A data store that records the largest fencing token it has seen. */
const store = {
  last: 0,
  text: '',
  /**
   * Writes unless a newer lock holder has written. In SQL, do this in one statement:
   * `UPDATE … SET text = $1, token = $2 WHERE id = $3 AND token <= $2`.
   * The same holder may write again, so an equal token is accepted.
   */
  write(token, text) {
    const inTime = token >= this.last
    if (inTime) [this.last, this.text] = [token, text]
    return inTime
  },
}

const [slow, quick] = [new Client(nodes), new Client(nodes)]
const waitMs = 10_000

// Disable renewal to simulate a process that pauses until its lock expires.
const short = { waitMs, ttlMs: 100, renew: false }
const late = await slow.mutex('example:document').acquire(short)
while (!late.signal.aborted) await setTimeout(10)
console.log(`slow: ${late.signal.reason.loss}`)

const guard = await quick.mutex('example:document').acquire({ waitMs })
console.log(`quick: write accepted: ${store.write(guard.fencingToken, 'by quick')}`)
await guard.release()

// The stale holder writes without checking its lock. The store rejects the old token.
console.log(`slow: write accepted: ${store.write(late.fencingToken, 'by slow')}`)
console.log(`stored: ${store.text}`)
await Promise.all([slow.close(), quick.close()])
