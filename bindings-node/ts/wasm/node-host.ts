import { clocks } from './clocks.js'
import { files } from './files.js'
import type { Host, Place } from './host.js'
import { Sockets } from './sockets.js'

/** Node.js as a host, and the runtimes that have its modules. */
export function nodeHost(place: Place): Host {
  return {
    place,
    clocks: clocks(),
    timers: {
      soon: (ring) => setImmediate(ring),
      after(ms, ring) {
        // Only pending calls keep a process alive.
        const timer = setTimeout(ring, ms).unref()
        return () => {
          clearTimeout(timer)
        }
      },
    },
    random: (into) => crypto.getRandomValues(into),
    files,
    network: (happened) => new Sockets(happened),
  }
}
