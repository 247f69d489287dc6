import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'

import { IS_LONG, startServers } from 'quorlock-test-servers'

test('the port of a stopped server stays reserved', async (t) => {
  const [server] = await startServers(1)
  await server.stop()
  const claim = createSocket('udp4')
  t.after(() => claim.close())
  const bound = once(claim, 'listening')
  claim.bind(server.port, '127.0.0.1')
  await assert.rejects(bound, { code: 'EADDRINUSE' })
})

test('other server versions start only in the long form', async () => {
  for (const kind of ['Redis 6.2', 'Redis 8'] as const) {
    const started = startServers(1, kind)
    if (IS_LONG) await Promise.all((await started).map((server) => server.stop()))
    else await assert.rejects(started, /QUORLOCK_LONG/)
  }
})
