/** Runs the publisher in `examples/payments/README.md` with a queue that fails once. */

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Client, type PublishResult } from 'quorlock'
import { ModuleKind, ScriptTarget, transpile } from 'typescript'

import { blocksOf, importExample } from './markdown.js'
import { memory } from './nodes.js'

type Publish = (locks: Client, queue: object, unpaid: object[]) => Promise<PublishResult<number>[]>

test('the documented publisher loses no job when the queue fails', async () => {
  const [block] = blocksOf('examples/payments/README.md')
  assert.ok(block)
  const code = transpile(block.code, { target: ScriptTarget.ES2022, module: ModuleKind.ES2022 })
  const { publish } = await importExample<{ publish: Publish }>(code)
  const client = new Client(memory())
  const jobs: object[] = []
  const failing = { add: () => Promise.reject(new Error('the queue is down')) }
  const working = { add: (_name: string, job: object) => Promise.resolve(jobs.push(job)) }
  const statuses = async (queue: object): Promise<string[]> =>
    (await publish(client, queue, [{ id: '42', attempt: 1 }])).map(({ status }) => status)

  await assert.rejects(statuses(failing), { name: 'PublishError', message: /the queue is down/ })
  assert.deepEqual(await statuses(working), ['published'])
  assert.deepEqual(await statuses(working), ['held'])
  assert.equal(jobs.length, 1)
  await client.close()
})
