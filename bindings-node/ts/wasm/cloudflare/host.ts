/** Provides the WebAssembly engine with the clocks, timers and sockets of a Cloudflare Worker. */

import type { Clocks, Host } from '../host.js'
import { WorkerSockets, type Dial } from './sockets.js'

/** The WASI error that signals that there are no preopened directories. */
const BAD_FILE = 8

/** Returns the host for a Worker's request or a Durable Object. */
export function workerHost(dial: Dial): Host {
  return {
    // A Worker has no host name or process id.
    identity: { machine: 'cloudflare-worker', process: 1 },
    clocks: clocks(),
    timers: {
      soon: (callback) => setTimeout(callback, 0),
      after(ms, callback) {
        const timer = setTimeout(callback, ms)
        return () => {
          clearTimeout(timer)
        }
      },
    },
    random: (into) => crypto.getRandomValues(into),
    files: () => ({ fd_prestat_get: () => BAD_FILE }),
    network: (onEvent) => new WorkerSockets(dial, onEvent),
  }
}

/**
 * Returns the host for an engine that only decodes tickets and formats errors. That must also work at module scope,
 * where a Worker cannot use timers or randomness. Never create a client on this host.
 */
export function idleHost(dial: Dial): Host {
  const noop = (): void => undefined
  return { ...workerHost(dial), timers: { soon: noop, after: () => noop }, random: noop }
}

/**
 * Derives a monotonic clock from the date, which is a Worker's only clock. Backward steps are ignored, because they
 * would make a lock seem valid for longer.
 */
function clocks(): Clocks {
  let last = Date.now()
  let elapsed = 0
  return {
    date: () => Date.now(),
    steady() {
      const now = Date.now()
      elapsed += Math.max(now - last, 0)
      last = now
      return elapsed
    },
  }
}
