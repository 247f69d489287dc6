/** Provides the WebAssembly engine with the clocks, timers, files and sockets of Node.js. */

import { clocks } from './clocks.js'
import { files } from './files.js'
import type { Host, ProcessIdentity } from './host.js'
import { Sockets } from './sockets.js'

/** Returns the host for Node.js, and for runtimes that implement its modules, such as Deno and Bun. */
export function nodeHost(identity: ProcessIdentity): Host {
  return {
    identity,
    clocks: clocks(),
    timers: {
      soon: (callback) => setImmediate(callback),
      after(ms, callback) {
        // Only pending calls keep a process alive.
        const timer = setTimeout(callback, ms).unref()
        return () => {
          clearTimeout(timer)
        }
      },
    },
    random: (into) => crypto.getRandomValues(into),
    files,
    network: (onEvent) => new Sockets(onEvent),
  }
}
