// Detaching: one request acquires a lock, and a later request in any process releases it.
import assert from 'node:assert/strict'

import { Client, NotHeldError } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)

function startEditing(document) {
  return client.mutex(`example:edit:${document}`).using({ waitMs: 0 }, async (guard) => {
    return (await guard.detach({ ttlMs: 900_000 })).encode() // The lock stays held after the function.
  })
}

async function stopEditing(ticket) {
  try {
    const guard = await client.adopt(ticket)
    await guard.release()
    return true
  } catch (error) {
    if (error instanceof NotHeldError) return false // The ticket has expired, or was already used.
    throw error
  }
}

const ticket = await startEditing(42)
assert.equal((await client.inspect('example:edit:42')).state, 'held')
assert.equal(await stopEditing(ticket), true) // Call this in any process.
assert.equal((await client.inspect('example:edit:42')).state, 'free')
assert.equal(await stopEditing(ticket), false)
console.log('released the lock with its ticket')
await client.close()
