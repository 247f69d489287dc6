/**
 * Detects that the HTTP client of a returned stream has disconnected.
 *
 * `stream.pipe(response)`, which Express programs and NestJS use, then leaves the stream paused and open. The stream
 * would never end, so it would keep its lock.
 */
import type { Readable, Writable } from 'node:stream'
import * as timers from 'node:timers'

import { has } from './progress.js'

/** Captured at load time, so that fake timers in tests do not replace it. */
const { setImmediate } = timers

/** The function that receives each stream's new destinations. */
const watchers = new WeakMap<Readable, (destination: Writable) => void>()

/** Calls `listener` if `stream` has no reader left after an HTTP response has closed. Transforms may be in between. */
export function onDisconnect(stream: Readable, listener: () => void): void {
  const watch = (destination: Writable): void => {
    const onClosed = (): void => {
      if (!stream.readable) return
      stream.unpipe(destination)
      // The application's own `close` listener may attach another reader.
      setImmediate(() => {
        if (stream.readable && !hasReader(stream)) listener()
      })
    }
    if (has(destination, 'writeHead')) {
      if (isClosed(destination)) setImmediate(onClosed)
      else destination.once('close', onClosed)
    } else if (has(destination, '_transform')) {
      onDisconnect(destination as Writable & Readable, onClosed)
    }
  }
  const isWatched = watchers.has(stream)
  watchers.set(stream, watch)
  if (isWatched) return
  pipesOf(stream).forEach(watch)
  // A source emits no event when it is piped.
  const pipe = stream.pipe.bind(stream)
  const value = (destination: Writable, options?: { end?: boolean }): Writable => {
    const result = pipe(destination, options)
    watchers.get(stream)?.(destination)
    return result
  }
  Reflect.defineProperty(stream, 'pipe', { value, configurable: true, writable: true })
}

/** An HTTP/2 response has no `destroyed`, but its stream has. */
function isClosed(response: Writable & { readonly stream?: Writable }): boolean {
  return response.destroyed || response.stream?.destroyed === true
}

function hasReader(stream: Readable): boolean {
  const listeners = stream.listenerCount('readable')
  return stream.readableFlowing === true || listeners > 0 || pipesOf(stream).length > 0
}

function pipesOf(stream: Readable): Writable[] {
  const { _readableState: state } = stream as { _readableState?: { pipes?: unknown } }
  return Array.isArray(state?.pipes) ? (state.pipes as Writable[]) : []
}
