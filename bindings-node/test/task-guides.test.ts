// Runs the tests in docs/guides/testing.md, and checks the failure handling in docs/guides/tickets.md.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { resolve } from 'node:path'
import { test } from 'node:test'
import { compileFunction } from 'node:vm'

import { Client, NotHeldError } from 'quorlock'

import { blocksOf } from './markdown.js'
import { memory } from './nodes.js'

const BINDING = resolve(__dirname, '../..')

/** The functions that the ticket example defines. */
interface TicketExample {
  publish: (invoice: number, send: (job: object) => unknown) => Promise<boolean>
  handle: (job: object, work: () => unknown) => Promise<boolean>
}

/** Returns the JavaScript example of a guide. */
function example(page: string): string {
  const block = blocksOf(`docs/guides/${page}`).find(({ language }) => language === 'js')
  assert.ok(block)
  return block.code
}

test('the tests in the testing guide pass', () => {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    ['--test-reporter=tap', '--input-type=module', '-e', example('testing.md')],
    // A child that inherits NODE_TEST_CONTEXT reports in the test runner's binary format.
    { cwd: BINDING, encoding: 'utf8', env: { ...process.env, NODE_TEST_CONTEXT: undefined } },
  )
  assert.equal(status, 0, stdout + stderr)
  assert.match(stdout, /^# pass 4$/m)
})

test('the ticket example loses no job if the queue or the work fails', async (t) => {
  const source = example('tickets.md')
  const functions = source.slice(source.indexOf('/**'), source.indexOf('// Try it'))
  const client = new Client(memory())
  t.after(() => client.close())
  const load = compileFunction(`${functions}; return { publish, handle }`, [
    'client',
    'NotHeldError',
  ]) as (...values: unknown[]) => TicketExample
  const { publish, handle } = load(client, NotHeldError)
  const fail = (): Promise<never> => Promise.reject(new Error('the service is down'))

  const jobs: object[] = []
  await assert.rejects(publish(7, fail), /the service is down/)
  assert.equal(await publish(7, (job) => jobs.push(job)), true)
  assert.equal(await publish(7, (job) => jobs.push(job)), false)
  const [job] = jobs
  assert.ok(job)

  await assert.rejects(handle(job, fail), /the service is down/)

  const duplicate = t.mock.fn()
  const work = t.mock.fn(async () => {
    assert.equal(await handle(job, duplicate), false)
  })
  assert.equal(await handle(job, work), true)
  assert.equal(await handle(job, duplicate), true)
  assert.equal(work.mock.callCount(), 1)
  assert.equal(duplicate.mock.callCount(), 0)
})
