// Fencing: the database rejects the transaction of a stale lock holder.
//
// A process can pause between checking its lock and writing, and no lock service can prevent that.
// Each new holder gets a larger token, and the fence compares the token in the transaction.
import { setTimeout } from 'node:timers/promises'

import sqlite from 'node-sqlite3-wasm'
import { Client, LeaseLostError } from 'quorlock'

import { nodes } from './nodes.mjs'

const db = new sqlite.Database()
// `quorlock schema --dialect sqlite` prints the first table.
db.exec(`
  CREATE TABLE quorlock_fences (
    name CHAR(32) PRIMARY KEY, token BIGINT NOT NULL, updated_at TEXT NOT NULL
  );
  CREATE TABLE document AS SELECT '' AS text;
`)

/** Writes in a fenced transaction. Returns `false` if the lock was lost. */
function write(guard, text) {
  db.exec('BEGIN')
  try {
    guard.fenceSync((sql) => db.exec(sql))
    db.run('UPDATE document SET text = ?', [text])
    db.exec('COMMIT')
    return true
  } catch (error) {
    db.exec('ROLLBACK')
    if (error instanceof LeaseLostError) return false
    throw error
  }
}

const [slow, quick] = [new Client(nodes), new Client(nodes)]
const waitMs = 10_000

// Disable renewal to simulate a process that pauses until its lock expires.
const short = { waitMs, ttlMs: 100, renew: false }
const late = await slow.mutex('example:document').acquire(short)
while (!late.signal.aborted) await setTimeout(10)
console.log(`slow: ${late.signal.reason.loss}`)

const guard = await quick.mutex('example:document').acquire({ waitMs })
console.log(`quick: write accepted: ${write(guard, 'by quick')}`)
await guard.release()

console.log(`slow: write accepted: ${write(late, 'by slow')}`)
console.log(`stored: ${db.get('SELECT text FROM document').text}`)
db.close()
await Promise.all([slow.close(), quick.close()])
