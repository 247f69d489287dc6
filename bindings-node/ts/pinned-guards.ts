/** Finds the guards of a client that are protected from garbage collection. See `pinned` in `bridge.ts`. */

import { pinned, unpin } from './bridge.js'
import type { Client } from './client.js'
import { Guard } from './guard.js'

/** Aborts the signals of the lost guards of `client` now, without waiting for the engine's notifications. */
export function notifyLostGuardsOf(client: Client): void {
  for (const guard of pinned.keys())
    if (guard instanceof Guard && guard.client === client && guard.loss !== null)
      guard.handleEvent()
}

/** Returns the held guards of `client` that run a function or a job, or whose `signal` property has been read. */
export function guardsWithSignalOf(client: Client): Guard[] {
  return [...pinned.keys()]
    .filter((one) => one instanceof Guard)
    .filter((one) => one.client === client)
}

/** Allows the guards of a closing client to be garbage-collected. */
export function unpinGuardsOf(client: Client): void {
  for (const listener of pinned.keys())
    if (listener instanceof Guard && listener.client === client) unpin(listener)
}
