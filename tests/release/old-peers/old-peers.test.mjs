import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'

const versionOf = (name) => JSON.parse(readFileSync(`node_modules/${name}/package.json`)).version

test('installing the package does not upgrade the optional peers', () => {
  assert.equal(versionOf('prom-client'), '14.2.0')
  assert.equal(versionOf('@opentelemetry/api'), '1.4.1')
})

test('locks work without a warning', async (t) => {
  const onWarning = t.mock.fn()
  process.on('warning', onWarning)
  const { Client } = await import('quorlock')
  const client = new Client(['memory://old-peers'])
  assert.equal(await client.mutex('report').using((guard) => guard.isHeld), true)
  await client.close()
  await setImmediate()
  assert.deepEqual(onWarning.mock.calls, [])
})
