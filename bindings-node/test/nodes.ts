import assert from 'node:assert/strict'

export { waitUntil } from 'quorlock-test-servers'

/** For a client of real servers whose calls are tried once: a busy machine is no broken node. */
export const PATIENT = { nodeTimeoutMs: 1_000, connectTimeoutMs: 5_000 } as const

let last = 0

/** An embedded node that no other test uses. */
export function memory(): string[] {
  return [`memory://test-${process.pid}-${++last}`]
}

/** Resolves after `ms`. */
export function later(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/** Collects garbage; the tests run with --expose-gc. */
export function gc(): void {
  assert.ok(globalThis.gc)
  globalThis.gc()
}
