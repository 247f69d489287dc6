/** `guard.fence()` on SQLite. tests/services covers PostgreSQL and MariaDB. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { test, type TestContext } from 'node:test'

import { Database } from 'node-sqlite3-wasm'
import { AlreadyDoneError, Client, LeaseLostError, type FenceOptions } from 'quorlock'

import { memory } from './nodes.js'

const VECTORS = JSON.parse(
  readFileSync(resolve(__dirname, '../../../tests/vectors/sql.json'), 'utf8'),
) as {
  schemas: { dialect: string; statements: string[] }[]
  fences: { rows: string[] }[]
  done: { id: string; row: string }[]
}
const dialect = 'sqlite'

function setUp(t: TestContext) {
  const [client, db] = [new Client(memory()), new Database()]
  t.after(async () => {
    await client.close()
    db.close()
  })
  db.exec(VECTORS.schemas.find((row) => row.dialect === dialect)?.statements.join(';') ?? '')
  const execute = (sql: string) => db.run(sql)
  const names = (table: string) => db.all(`SELECT name FROM ${table}`).map(({ name }) => name)
  return { client, db, execute, names }
}

test('the database rejects a holder that is paused inside the call', async (t) => {
  const { client, execute, names } = setUp(t)
  const stale = await client.mutex('a').acquire()
  const executeAfterNewerHolder = async (sql: string) => {
    await stale.release()
    await client.mutex('a').using((newer) => newer.fence(execute, { dialect }))
    execute(sql)
  }
  await assert.rejects(
    stale.fence(executeAfterNewerHolder, { dialect, done: 'job' }),
    (error) => error instanceof LeaseLostError && error.cause instanceof Error,
  )
  assert.deepEqual(names('quorlock_done'), [])
})

for (const { id, row } of VECTORS.done) {
  test(`only a committed job is done: ${row}`, async (t) => {
    const { client, db, execute, names } = setUp(t)
    await using guard = await client.mutex('account:7').acquire()
    for (const end of ['ROLLBACK', 'COMMIT']) {
      db.exec('BEGIN')
      await guard.fence(execute, { dialect, done: id })
      db.exec(end)
    }
    await assert.rejects(guard.fence(execute, { dialect, done: id }), AlreadyDoneError)
    assert.deepEqual(names('quorlock_done'), [row])
    assert.deepEqual(names('quorlock_fences'), VECTORS.fences[0]?.rows)
  })
}

test('an invalid option or guard writes nothing', async (t) => {
  const { client, execute, names } = setUp(t)
  await using guard = await client.mutex('a').acquire()
  for (const [options, field] of [
    [undefined, 'fence.dialect'],
    [{ dialect: 'oracle' }, 'fence.dialect'],
    [{ dialect, done: '' }, 'fence.done'],
    [{ dialect, done: 42 }, 'fence.done'],
  ] as const) {
    await assert.rejects(guard.fence(execute, options as FenceOptions), { field })
  }
  await using reader = await client.rwlock('a').read().acquire()
  await assert.rejects(reader.fence(execute, { dialect }), /read lock/)
  assert.deepEqual(names('quorlock_fences'), [])
})

test('a function that does not return its promise is rejected', async (t) => {
  await using guard = await setUp(t).client.mutex('a').acquire()
  await assert.rejects(
    guard.fence(() => undefined),
    { field: 'fence.execute' },
  )
})

test('a wrapped error is explained, and other errors are unchanged', async (t) => {
  await using guard = await setUp(t).client.mutex('a').acquire()
  const wrapped = new Error('query failed', { cause: { code: '42P01' } })
  await assert.rejects(
    guard.fence(() => Promise.reject(wrapped)),
    { name: 'ConfigError', cause: wrapped },
  )
  const deadlock = new Error('deadlock detected')
  await assert.rejects(
    guard.fence(() => Promise.reject(deadlock)),
    (error) => error === deadlock,
  )
})
