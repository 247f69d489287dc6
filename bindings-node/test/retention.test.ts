/** Tests the warning for a retention that was given in seconds. */
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Client } from 'quorlock'

import { memory } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

const CODE = 'QUORLOCK_SHORT_RETENTION'

const times = (unit: number, counts: number[]): number[] => counts.map((count) => count * unit)

const IN_SECONDS = [
  ...times(3_600, [0.5, 1, 2, 3, 4, 6, 8, 12, 36]),
  ...times(86_400, [1, 2, 3, 5, 7, 10, 14, 25, 30, 60, 90, 100, 180, 365, 366]),
]
const IN_MILLISECONDS = [
  ...times(1_000, [1, 1.2, 1.5, 5, 9, 10, 18, 30, 45, 90]),
  ...times(60_000, [1, 3, 5, 6, 10, 12, 15, 30, 45, 90]),
  ...times(3_600_000, [1, 2, 3, 6, 9, 12, 24, 36, 72, 168]),
]

const PLACES: Record<string, (retentionMs: number) => Client> = {
  'retentionMs of once()': (retentionMs) => {
    const client = new Client(memory())
    for (const name of ['a', 'b'])
      assert.equal(client.once(name, retentionMs).retentionMs, retentionMs)
    return client
  },
  'retentionMs of a schedule': (retentionMs) => {
    const client = new Client(memory())
    for (const name of ['a', 'b']) client.schedule(name, { retentionMs })
    return client
  },
  ticketRetentionMs: (ticketRetentionMs) => new Client(memory(), { ticketRetentionMs }),
}

for (const [option, use] of Object.entries(PLACES)) {
  test(`${option} warns once for seconds, and never for milliseconds`, async (t) => {
    const warnings = captureWarnings(t, CODE)
    for (const value of [...IN_MILLISECONDS, ...IN_SECONDS]) await use(value).close()
    assert.deepEqual(
      warnings().map((message) => message.split(' is a retention')[0]),
      IN_SECONDS.map((value) => `${option} is in milliseconds, so ${value}`),
    )
  })
}

test('only the publisher warns of the retention in a ticket', async (t) => {
  const warnings = captureWarnings(t, CODE)
  const nodes = memory()
  await using publisher = new Client(nodes)
  await using worker = new Client(nodes)
  const ticket = await publisher.once('a', 604_800).publish((each) => each.encode())
  assert.ok(ticket)
  assert.equal(warnings().length, 1)
  assert.equal(await worker.handle(ticket, () => 'paid'), 'paid')
  assert.equal(warnings().length, 1)
})
