// Tests which locks of `quorlock/redlock` are written back after a restart.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'

import Redlock, { ExecutionError, Lock } from 'quorlock/redlock'

import { gc, PATIENT, waitUntil } from './nodes.js'
import { ioredis, Node } from './redlock-fixtures.js'

const HOUR_MS = 3_600_000

async function start(): Promise<{ node: Node; redlock: Redlock; other: Redlock }> {
  const node = await Node.start()
  // A different label gives the second object a separate engine, like that of another process.
  const create = (label: string): Redlock =>
    new Redlock([ioredis(node, { retryStrategy: () => 50 })], {
      retryCount: 0,
      quorlock: { ...PATIENT, label },
    })
  return { node, redlock: create('holder'), other: create('other') }
}

async function restartAndWaitFor(node: Node, key: string): Promise<void> {
  await node.restart()
  await waitUntil('the held lock is written back', () => node.admin.exists(key))
}

test('a lock that another process has released is not written back, but an extended lock is', async () => {
  const { node, redlock, other } = await start()
  const released = await redlock.acquire(['released'], HOUR_MS)
  const extended = await redlock.acquire(['extended'], HOUR_MS)
  const restore = ({ resources, value, expiration }: Lock): Lock =>
    new Lock(other, resources, value, [], expiration)
  await restore(extended).extend(HOUR_MS)
  await restore(released).release()
  await waitUntil('the lease ends', () => !released.guard.isHeld)
  assert.ok(extended.guard.isHeld)
  await restartAndWaitFor(node, 'extended')
  assert.equal(await node.admin.exists('released'), 0)
  await assert.rejects(released.release(), ExecutionError)
})

test('a lock whose object was dropped keeps its key, but is not written back', async () => {
  const { node, redlock } = await start()
  let isCollected = false
  const registry = new FinalizationRegistry(() => {
    isCollected = true
  })
  const acquireAndDrop = async (): Promise<void> => {
    registry.register(await redlock.acquire(['dropped'], HOUR_MS), undefined)
  }
  await acquireAndDrop()
  const { guard } = await redlock.acquire(['guarded'], HOUR_MS)
  const held = await redlock.acquire(['held'], HOUR_MS)
  await waitUntil('the lock object is collected', () => {
    gc()
    return isCollected
  })
  // Each registry runs its callbacks in a separate task.
  await delay(100)
  registry.unregister(held)
  assert.ok((await node.admin.pttl('dropped')) > HOUR_MS / 2)
  await restartAndWaitFor(node, 'held')
  assert.equal(await node.admin.exists('dropped'), 0)
  assert.equal(await node.admin.exists(guard.resource), 1)
  await held.release()
})
