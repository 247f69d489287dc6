import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'

import { Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

import { gc, memory, waitUntil } from './nodes.js'

const options = { key: () => 'a' }

test('the abort listener of a finished job is garbage-collected', async () => {
  await using client = new Client(memory())
  const listeners: WeakRef<object>[] = []
  const shared = new AbortController().signal
  const processor = lockedProcessor(
    client,
    (_, __, signal) => {
      const listener = (): void => undefined
      listeners.push(new WeakRef(listener))
      signal.addEventListener('abort', listener)
      return Promise.resolve()
    },
    options,
  )
  for (const signal of [undefined, shared])
    await processor({ data: {} } as never, undefined, signal)
  assert.equal(listeners.length, 2)
  await waitUntil('the listeners are collected', () => {
    gc()
    return listeners.every((listener) => listener.deref() === undefined)
  })
  assert.deepEqual(getEventListeners(shared, 'abort'), [])
})

test('the signal of a job forwards the reason of a cancellation', async () => {
  await using client = new Client(memory())
  const controller = new AbortController()
  const processor = lockedProcessor(
    client,
    (_, __, signal) => {
      controller.abort('cancelled')
      return Promise.resolve<unknown>(signal.reason)
    },
    options,
  )
  assert.equal(await processor({ data: {} } as never, undefined, controller.signal), 'cancelled')
})
