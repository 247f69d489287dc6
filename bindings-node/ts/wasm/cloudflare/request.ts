// Tells requests apart. The platform has no name for the present one, but it throws where a rule about them is broken.
import { AsyncLocalStorage } from 'node:async_hooks'

const nothing = (): void => undefined

/** False at module scope. */
export function isInRequest(): boolean {
  return succeeds(() => {
    clearTimeout(setTimeout(nothing, 0))
  })
}

/** A function that tells whether it is called in the same request, or Durable Object, as this one. */
export function markRequest(): () => boolean {
  const bound = AsyncLocalStorage.bind(nothing)
  return () => succeeds(bound)
}

/** False with compatibility settings under which a mark would fit every request. */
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
