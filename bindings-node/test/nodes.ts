import assert from 'node:assert/strict'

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

/** Polls until `condition` is truthy. Fails after `limitMs` with a message that ends with `description`. */
export async function waitUntil(
  description: string,
  condition: () => unknown,
  limitMs = 30_000,
): Promise<void> {
  const deadline = performance.now() + limitMs
  for (let delayMs = 1; !(await condition()); delayMs = Math.min(delayMs + 1, 20)) {
    assert.ok(performance.now() < deadline, `timed out waiting until ${description}`)
    await later(delayMs)
  }
}
