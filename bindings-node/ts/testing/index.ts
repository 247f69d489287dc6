/**
 * Clients for tests, which need no server. They work with Jest, Vitest, `node:test` and other test runners.
 *
 * @packageDocumentation
 */

import { randomBytes } from 'node:crypto'

import { Client } from '../client.js'
import { invalid } from '../errors.js'
import type { ClientOptions } from '../options.js'

/** The argument that `node:test` or Vitest passes to a test function. */
export type TestContext =
  | { after(cleanup: () => Promise<void>): unknown }
  | { onTestFinished(cleanup: () => Promise<void>): unknown }

/**
 * Returns the URL of a new in-memory node, as a list for `new Client(nodes)`. Clients that use the same list share their
 * locks.
 */
export function testNodes(): string[] {
  // A counter would repeat: Jest loads this module again for each test file, but the nodes belong to the process.
  return [`memory://test-${randomBytes(16).toString('hex')}`]
}

/**
 * Returns a client with a new in-memory node, so that no other test sees its locks. Close the client after the test, or
 * pass the test's context.
 */
export function testClient(options?: ClientOptions): Client
/**
 * Returns a client with a new in-memory node, and closes the client when the test finishes.
 *
 * ```ts
 * test('stops if the lock is lost', async (t) => {
 *   const client = testClient(t)
 *   const work = client.mutex('invoice:42').using(() => client.simulateLoss('invoice:42'))
 *   await assert.rejects(work, LeaseLostError)
 * })
 * ```
 *
 * @param context the argument that `node:test` or Vitest passes to the test function
 */
export function testClient(context: TestContext, options?: ClientOptions): Client
export function testClient(first?: TestContext | ClientOptions, second?: ClientOptions): Client {
  const onFinished = cleanupHookOf(first)
  if (onFinished === undefined) {
    // A function is Jest's `done` callback.
    if (second !== undefined || typeof first === 'function') {
      throw invalid(
        'context',
        'must be the context of a node:test or Vitest test. With Jest, call testClient(options) and close the client',
      )
    }
    return new Client(testNodes(), first as ClientOptions | undefined)
  }
  const client = new Client(testNodes(), second)
  onFinished(async () => {
    // No other client sees the node, so a function that the test has left running need not delay the next test.
    await client.close(0)
  })
  return client
}

type CleanupHook = (cleanup: () => Promise<void>) => unknown

/** Returns the method of a test context that registers a cleanup function, or `undefined` for any other value. */
function cleanupHookOf(context: unknown): CleanupHook | undefined {
  const { onTestFinished, after } = Object(context) as Record<string, unknown>
  const hook = onTestFinished ?? after
  return typeof hook === 'function' ? (hook as CleanupHook).bind(context) : undefined
}
