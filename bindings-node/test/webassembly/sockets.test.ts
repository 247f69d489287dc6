import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Socket } from 'node:net'
import { test } from 'node:test'
import threads from 'node:worker_threads'

import { Client } from 'quorlock'
import { startServers } from 'quorlock-test-servers'

import { later, waitUntil } from '../nodes.js'

test('nothing is written to a full socket until it has drained', async (t) => {
  const [server] = await startServers(1)
  t.after(() => server.stop())
  // On this thread the engine's sockets can be watched.
  t.mock.method(threads, 'Worker', function () {
    throw Object.assign(new Error('no threads'), { code: 'ERR_ACCESS_DENIED' })
  })
  const client = new Client([server.url], { ttlMs: 60_000, nodeTimeoutMs: 20_000 })
  await client.mutex('a').using(() => undefined)

  const full: Socket[] = []
  const { write } = Socket.prototype
  t.mock.method(
    Socket.prototype,
    'write',
    function (this: Socket, ...given: Parameters<typeof write>) {
      const hasRoom = write.apply(this, given)
      if (this.remotePort !== server.port) return hasRoom
      full.push(this)
      return false
    },
  )
  const locking = client.mutex('b').using(() => 'done')
  await waitUntil('a buffer is full', () => full.length > 0)
  assert.equal(await Promise.race([locking, later(300)]), undefined)
  assert.equal(full.length, 1)

  t.mock.restoreAll()
  full[0]?.emit('drain')
  assert.equal(await Promise.race([locking, once(AbortSignal.timeout(10_000), 'abort')]), 'done')
  await client.close()
})
