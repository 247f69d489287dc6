import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Client } from 'quorlock'
import { Locked } from 'quorlock/nestjs'

import { memory } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

test('tryAcquire warns once if it is asked to wait', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_OPTION_IGNORED')
  await using client = new Client(memory(), { waitMs: 5_000 })
  const mutex = client.mutex('a')
  await using guard = await mutex.tryAcquire()
  assert.ok(guard)
  await mutex.tryAcquire({ waitMs: 0 })
  assert.deepEqual(warnings(), [])
  assert.equal(await mutex.tryAcquire({ waitMs: 5_000 }), null)
  assert.equal(await client.multi(['a', 'b']).tryAcquire({ waitMs: 1_000 }), null)
  assert.equal(warnings().length, 1)
  assert.match(warnings().join(), /waitMs is ignored/)
})

test('@Locked() warns once about a key with a % placeholder', (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_NAME_DOUBTFUL')
  for (const key of ['c:{0}', 'discount:10%', 'path:%d0%b0']) Locked(key)
  assert.deepEqual(warnings(), [])
  for (const key of ['c:%s', 'c:%s', ['a', 'c:%d']]) Locked({ key })
  assert.deepEqual(
    warnings().map((message) => /"(.*)"/.exec(message)?.[1]),
    ['c:%s', 'c:%d'],
  )
})
