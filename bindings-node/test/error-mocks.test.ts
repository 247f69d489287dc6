import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { test } from 'node:test'

import * as quorlock from 'quorlock'

const CLASSES: Readonly<Record<string, typeof quorlock.QuorlockError | undefined>> = {
  Contended: quorlock.LockContendedError,
  Timeout: quorlock.LockTimeoutError,
  QuorumUnavailable: quorlock.QuorumUnavailableError,
  LeaseLost: quorlock.LeaseLostError,
  NotHeld: quorlock.NotHeldError,
  Cancelled: quorlock.AbortError,
  InvalidArgument: quorlock.InvalidArgumentError,
  Config: quorlock.ConfigError,
  Closed: quorlock.ClientClosedError,
  Protocol: quorlock.ProtocolError,
  Internal: quorlock.InternalError,
  AlreadyDone: quorlock.AlreadyDoneError,
}

test('an error constructed without details has the code and isRetryable of the engine', () => {
  const path = resolve(__dirname, '../../../tests/vectors/errors.json')
  const rows = [...readFileSync(path, 'utf8').matchAll(/^\{"kind".*\}/gm)]
    .map(([row]) => JSON.parse(row) as { kind: string; code: string; retryable: boolean })
    .filter(({ kind }) => kind !== 'Forked')
  assert.equal(rows.length, Object.keys(CLASSES).length)
  for (const { kind, code, retryable } of rows) {
    const Class = CLASSES[kind] ?? assert.fail(kind)
    class Custom extends Class {}
    for (const error of [new Class(), new Class('mocked'), new Custom()]) {
      assert.equal(error.code, kind === 'Cancelled' ? 'ABORT_ERR' : code)
      assert.equal(error.isRetryable, retryable, kind)
      assert.equal(error.name, Class.name)
      assert.notEqual(error.message, '')
    }
    assert.equal(new Class('mocked').message, 'mocked')
  }
})

test('a mock error takes any subset of the details', () => {
  const cause = new Error('cause')
  const timeout = new quorlock.LockTimeoutError('busy', { resource: 'order:1', cause })
  assert.deepEqual(
    [timeout.code, timeout.resource, timeout.cause, timeout.outcomes],
    ['QUORLOCK_TIMEOUT', 'order:1', cause, []],
  )
  assert.equal(new quorlock.LockTimeoutError('', { isRetryable: false }).isRetryable, false)
  assert.equal(new quorlock.LeaseLostError('lost', { loss: 'closed' }).loss, 'closed')
  assert.equal(new quorlock.NotHeldError('done', { ticketState: 'spent' }).ticketState, 'spent')
})
