/**
 * Records which event emitters are created while a locked function runs.
 *
 * Streams, child processes, workers and HTTP requests are event emitters, and nothing in their state distinguishes a
 * new one from a long-lived one such as a logger. Their constructors all call `EventEmitter.init`, the hook that
 * `node:domain` uses. The hook is wrapped only while at least one locked function is running.
 */
import { ChildProcess } from 'node:child_process'
import { EventEmitter } from 'node:events'

type Init = (this: object, ...args: unknown[]) => unknown

const emitters = EventEmitter as unknown as { init: Init }

/** A sequence number for each recorded emitter, in order of creation. */
const serials = new WeakMap<object, number>()
let latest = 0
/** The number of locked functions that are running. */
let running = 0
/** The original `EventEmitter.init`, or `undefined` while the wrapper is not installed. */
let wrapped: Init | undefined
let isSupported: boolean | undefined

const PRUNE_MIN = 1_024
/** The recorded streams and child processes. A stream has no reference to its source, so sources are searched here. */
let sources: WeakRef<object>[] = []
let pruneAt = PRUNE_MIN

function record(this: object, ...args: unknown[]): unknown {
  if (running > 0) {
    serials.set(this, ++latest)
    const isSource = 'pipe' in this || this instanceof ChildProcess
    if (isSource && sources.push(new WeakRef(this)) >= pruneAt) {
      sources = sources.filter((source) => source.deref() !== undefined)
      pruneAt = Math.max(PRUNE_MIN, 2 * sources.length)
    }
  }
  return wrapped?.apply(this, args)
}

/** The period during which one locked function runs. Call `close` exactly once. */
export class Origin {
  readonly #since: number

  constructor() {
    running++
    if (wrapped === undefined && isSupported !== false) {
      const { init } = emitters
      if (Reflect.set(emitters, 'init', record)) wrapped = init
      isSupported ??= serials.has(new EventEmitter())
    }
    this.#since = latest
  }

  /** Returns whether `emitter` was created in this period, or `undefined` if the runtime has no hook (Bun). */
  isNew(emitter: object): boolean | undefined {
    return isSupported === true ? (serials.get(emitter) ?? 0) > this.#since : undefined
  }

  /** Returns the streams that were created in this period and are piped into `destination`. */
  sourcesOf(destination: object): object[] {
    return sources.flatMap((reference) => {
      const stream: { _readableState?: { pipes?: unknown } } | undefined = reference.deref()
      if (stream === undefined || this.isNew(stream) !== true) return []
      return [stream._readableState?.pipes].flat().includes(destination) ? [stream] : []
    })
  }

  /** Returns whether `stream` is the `stdout` or `stderr` of a recorded child process. Both look like sockets. */
  isProcessOutput(stream: object): boolean {
    return sources.some((reference) => {
      const child = reference.deref()
      return child instanceof ChildProcess && (child.stdout === stream || child.stderr === stream)
    })
  }

  close(): void {
    if (--running > 0) return
    if (sources.length > 0) sources = []
    // If other code has wrapped the hook in the meantime, our wrapper has to stay in the chain.
    if (wrapped !== undefined && emitters.init === record) {
      emitters.init = wrapped
      wrapped = undefined
    }
  }
}
