// Unit tests that need no server: `npm test`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'
import { testClient } from 'quorlock/testing'
import { nameOf } from './names.mjs'

// The application reads its settings when it is imported.
Object.assign(process.env, { DATABASE_URL: 'postgresql://unused', REDIS_URL: 'memory://unused' })
const { pool } = await import('./database.mjs')
const { charge, publishPage } = await import('./payments.mjs')
const { stripe } = await import('./provider.mjs')

/** Mocks the database, the provider and the queue, and publishes payment 7. */
async function setUp(t) {
  const client = testClient(t)
  const jobs = []
  const recorded = []
  // Quorlock calls these two methods of a queue.
  const queue = {
    add: async (name, data) => (jobs[jobs.length] = { name, data }),
    getJob: t.mock.fn(),
  }
  const query = async (sql, values) => {
    if (sql.includes('record_result')) recorded.push(values)
    return { rows: [{ id: 7, attempt: 1, amount: 3000 }] }
  }
  t.mock.method(pool, 'query', query)
  const create = t.mock.method(stripe.paymentIntents, 'create', async () => ({
    status: 'succeeded',
  }))
  await publishPage(client, queue, null)
  const deliver = () => lockedProcessor(client, charge)(jobs[0])
  return { client, queue, jobs, recorded, provider: create.mock, deliver }
}

test('two passes publish one job', async (t) => {
  const { client, queue, jobs } = await setUp(t)
  await publishPage(client, queue, null)
  assert.equal(jobs.length, 1)
})

test('a repeated job charges once', async (t) => {
  const { deliver, provider, recorded } = await setUp(t)
  await deliver()
  await deliver()
  assert.deepEqual(
    provider.calls.map((call) => call.arguments[1]),
    [{ idempotencyKey: nameOf({ id: 7, attempt: 1 }) }],
  )
  assert.deepEqual(recorded, [[7, 1, 3000, 'paid']])
})

test('another lock does not change the idempotency key', async (t) => {
  const { client, queue, jobs, provider } = await setUp(t)
  await addLocked(queue, client.mutex('customer:7'), 'charge', { id: 7, attempt: 1 })
  await lockedProcessor(client, charge)(jobs[1])
  assert.equal(provider.calls[0].arguments[1].idempotencyKey, nameOf({ id: 7, attempt: 1 }))
})

test('a charge is recorded even after a lost lock', async (t) => {
  const { client, deliver, provider, recorded } = await setUp(t)
  provider.mockImplementation(async () => {
    await client.simulateLoss(nameOf({ id: 7, attempt: 1 }))
    return { status: 'succeeded' }
  })
  await deliver()
  assert.deepEqual(recorded, [[7, 1, 3000, 'paid']])
})
