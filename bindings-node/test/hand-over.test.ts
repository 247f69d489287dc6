/** Runs the publisher in `examples/payments/README.md` with a queue that fails once. */

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Client } from 'quorlock'
import { ModuleKind, ScriptTarget, transpile } from 'typescript'

import { blocksOf, importExample } from './markdown.js'
import { memory } from './nodes.js'

type Publish = (locks: Client, queue: object, id: string, order: object) => Promise<string>

test('the documented publisher loses no job when the queue fails', async () => {
  const [block] = blocksOf('examples/payments/README.md')
  assert.ok(block)
  const code = transpile(block.code, { target: ScriptTarget.ES2022, module: ModuleKind.ES2022 })
  const { publish } = await importExample<{ publish: Publish }>(code)
  const client = new Client(memory())
  const jobs: object[] = []
  const failing = { add: () => Promise.reject(new Error('the queue is down')) }
  const working = { add: (_name: string, job: object) => Promise.resolve(jobs.push(job)) }

  await assert.rejects(publish(client, failing, '42', {}), /the queue is down/)
  assert.equal(await publish(client, working, '42', {}), 'scheduled')
  assert.equal(await publish(client, working, '42', {}), 'already scheduled')
  assert.equal(jobs.length, 1)
  await client.close()
})
