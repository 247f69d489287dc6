import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'

import { Client } from 'quorlock'

test('state is free or held for every kind of lock', async () => {
  const client = new Client(['memory://inspection-state'])
  assert.equal((await client.inspect('a')).state, 'free')
  for (const lock of [client.mutex('a'), client.rwlock('a').write()]) {
    assert.equal(await lock.using(async () => (await client.inspect('a')).state), 'held')
  }
  const printers = client.semaphore('a', 2)
  assert.equal((await printers.inspect()).state, 'free')
  assert.equal(await printers.using(async () => (await printers.inspect()).state), 'held')
  await client.close()
})

test('state is unknown without a quorum', async (t) => {
  const broken = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  t.after(() => broken.close())
  await once(broken, 'listening')
  const client = new Client([`redis://127.0.0.1:${String((broken.address() as AddressInfo).port)}`])
  t.after(() => client.close())
  for (const { state, holder } of [
    await client.inspect('a'),
    await client.semaphore('a', 2).inspect(),
  ]) {
    assert.deepEqual([state, holder], ['unknown', null])
  }
})
