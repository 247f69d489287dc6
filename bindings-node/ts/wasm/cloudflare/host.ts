import type { Clocks, Host } from '../host.js'
import { WorkerSockets, type Dial } from './sockets.js'

/** WASI's answer where there are no more folders. */
const BAD_FILE = 8

/** A request to a Worker as a host, or a Durable Object. */
export function workerHost(dial: Dial): Host {
  return {
    // A Worker knows neither its machine nor its process.
    place: { machine: 'cloudflare-worker', process: 1 },
    clocks: clocks(),
    timers: {
      soon: (ring) => setTimeout(ring, 0),
      after(ms, ring) {
        const timer = setTimeout(ring, ms)
        return () => {
          clearTimeout(timer)
        }
      },
    },
    random: (into) => crypto.getRandomValues(into),
    files: () => ({ fd_prestat_get: () => BAD_FILE }),
    network: (happened) => new WorkerSockets(dial, happened),
  }
}

/**
 * The host of an engine that only reads tickets and words errors. That has to work at module scope too, where a Worker
 * gets no timers and no randomness. It must never have a client.
 */
export function idleHost(dial: Dial): Host {
  const nothing = (): void => undefined
  return { ...workerHost(dial), timers: { soon: nothing, after: () => nothing }, random: nothing }
}

/** A Worker has only the date: `performance.now` is the same. Steps back are left out, as they would prolong a lock. */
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
