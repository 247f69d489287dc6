import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Client, InvalidArgumentError, QuorlockError, Ticket } from 'quorlock'

import { memory } from './nodes.js'

/** The first character is narrow, so a cut after an even number of code units would split a surrogate pair. */
const LONG = `a${'🔒'.repeat(100_000)}`
const START = `a${'🔒'.repeat(39)}...`
const LIMIT = 256 * 1024

async function rejected(call: () => unknown): Promise<QuorlockError> {
  try {
    await call()
  } catch (error) {
    assert.ok(error instanceof QuorlockError)
    assert.ok(error.message.length < 1000, `${error.message.length} characters`)
    return error
  }
  assert.fail('was accepted')
}

test('a ticket has at most 256 KiB, and a newer format keeps its state', async () => {
  for (const [text, isTooLong, state] of [
    [':'.repeat(LIMIT), false, null],
    [':'.repeat(LIMIT + 1), true, null],
    ['🔒'.repeat(LIMIT), true, null],
    // A lone surrogate is another error, but this one is never read.
    [`qlt3${':'.repeat(2 * LIMIT)}\ud800`, false, 'newer'],
  ] as const) {
    const error = await rejected(() => Ticket.decode(text))
    assert.ok(error instanceof InvalidArgumentError)
    const found = [error.field, error.message.includes('256 KiB'), error.ticketState]
    assert.deepEqual(found, ['ticket', isTooLong, state])
  }
})

test('messages quote only the start of oversized input, and fields keep all of it', async () => {
  await using client = new Client(memory())
  const name = await rejected(() => client.mutex(LONG).acquire())
  assert.ok(name.message.includes(START) && name.resource === LONG)
  const option = await rejected(() => client.mutex('a').acquire({ [LONG]: 1 }))
  assert.ok(option.message.includes(START) && option.argument === LONG)
  for (const call of [
    () => client.mutex(`${LONG}:undefined`),
    () => client.mutex(LONG).acquire({ signal: AbortSignal.abort() }),
    async () => {
      const jobs = [{ lock: client.mutex('a'), data: 1, [LONG]: 1 }]
      const [result] = await client.publishMany(jobs, () => undefined)
      if (result?.status === 'failed') throw result.error
    },
  ]) {
    assert.ok((await rejected(call)).message.includes(START))
  }
})

test('an oversized option name is not compared with the valid names', async () => {
  const suggestionFor = async (key: string): Promise<boolean> =>
    (await rejected(() => new Client(memory(), { [key]: 1 }))).message.includes('Did you mean')
  assert.equal(await suggestionFor('ttl_'), true)
  assert.equal(await suggestionFor(`ttl${'_'.repeat(2000)}`), false)
})
