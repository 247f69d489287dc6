// Unit tests that need no server: `npm test`.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { getQueueToken } from '@nestjs/bullmq'
import { Test } from '@nestjs/testing'
import type { Job } from 'bullmq'
import { Client } from 'quorlock'
import { addLocked } from 'quorlock/bullmq'
import { QuorlockTestingModule, scheduleOf } from 'quorlock/nestjs'
import { BillingService } from './billing.service.js'
import { nameOf } from './names.js'
import { PaymentStore } from './payment.store.js'
import { PaymentsProcessor } from './payments.processor.js'
import { Provider } from './provider.js'

/** Mocks the database, the provider and the queue, and publishes payment 7. */
async function setUp(t: TestContext) {
  const payment = { id: 7, attempt: 1, amount: 3000 }
  const jobs: Partial<Job>[] = []
  const queue = {
    // Quorlock calls `add` and `getJob`.
    add: async (name: string, data: object) => (jobs[jobs.length] = { name, data }),
    getJob: t.mock.fn(),
    getJobCountByTypes: async () => 0,
  }
  const store = {
    nextPage: async () => [payment],
    startAttempt: async () => payment,
    recordResult: t.mock.fn(),
  }
  const provider = { charge: t.mock.fn(async (_payment: object, _key: string) => 'paid') }
  const app = await Test.createTestingModule({
    imports: [QuorlockTestingModule.forRoot()],
    providers: [
      BillingService,
      PaymentsProcessor,
      { provide: PaymentStore, useValue: store },
      { provide: Provider, useValue: provider },
      { provide: getQueueToken('payments'), useValue: queue },
    ],
  }).compile()
  t.after(() => app.close())
  const publish = () => scheduleOf(app.get(BillingService), 'publishUnpaid').runNow()
  await publish()
  const deliver = () => app.get(PaymentsProcessor).process(jobs[0] as Job)
  return {
    app,
    jobs,
    publish,
    deliver,
    charge: provider.charge.mock,
    record: store.recordResult.mock,
  }
}

test('two passes publish one job', async (t) => {
  const { jobs, publish } = await setUp(t)
  await publish()
  assert.equal(jobs.length, 1)
})

test('a repeated job charges once', async (t) => {
  const { deliver, charge, record } = await setUp(t)
  await deliver()
  await deliver()
  assert.deepEqual(
    charge.calls.map((call) => call.arguments[1]),
    [nameOf({ id: 7, attempt: 1 })],
  )
  assert.equal(record.callCount(), 1)
})

test('another lock does not change the idempotency key', async (t) => {
  const { app, jobs, charge } = await setUp(t)
  const lock = app.get(Client).mutex('customer:7')
  await addLocked(app.get(getQueueToken('payments')), lock, 'charge', { id: 7, attempt: 1 })
  await app.get(PaymentsProcessor).process(jobs[1] as Job)
  assert.equal(charge.calls[0].arguments[1], nameOf({ id: 7, attempt: 1 }))
})

test('a charge is recorded even after a lost lock', async (t) => {
  const { app, deliver, charge, record } = await setUp(t)
  charge.mockImplementation(async (_payment, key) => {
    await app.get(Client).simulateLoss(key)
    return 'paid'
  })
  await deliver()
  assert.equal(record.callCount(), 1)
})
