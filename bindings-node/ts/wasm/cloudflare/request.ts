/**
 * Detects which Cloudflare request is running. The platform exposes no request id, so these functions try an operation
 * that throws outside the right request.
 */

import { AsyncLocalStorage } from 'node:async_hooks'

const noop = (): void => undefined

/** Returns true inside a request or Durable Object, and false at module scope. */
export function isInRequest(): boolean {
  return succeeds(() => {
    clearTimeout(setTimeout(noop, 0))
  })
}

/** Returns a function that returns true only when it is called in the current request or Durable Object. */
export function markRequest(): () => boolean {
  const bound = AsyncLocalStorage.bind(noop)
  return () => succeeds(bound)
}

/** Returns false if the Worker's compatibility settings would make {@link markRequest} match every request. */
export function canMarkRequests(): boolean {
  const { Cloudflare } = globalThis as {
    Cloudflare?: { compatibilityFlags: Record<string, boolean> }
  }
  return Cloudflare?.compatibilityFlags.bind_asynclocalstorage_snapshot_to_request === true
}

function succeeds(attempt: () => void): boolean {
  try {
    attempt()
    return true
  } catch {
    return false
  }
}
