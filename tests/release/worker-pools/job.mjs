import assert from 'node:assert/strict'
import { appendFileSync } from 'node:fs'
import { isMainThread, threadId } from 'node:worker_threads'

import { Client } from 'quorlock'

/** Records the ID of this worker thread while it holds a lock. */
export default async function job() {
  assert.equal(isMainThread, false)
  const client = new Client([process.env.NODE_URL], {
    nodeTimeoutMs: 1_000,
    connectTimeoutMs: 5_000,
  })
  await client.mutex('report').using((guard) => {
    assert.ok(guard.isHeld)
    appendFileSync(process.env.THREADS_FILE, `${threadId}\n`)
  })
  await client.close()
}
