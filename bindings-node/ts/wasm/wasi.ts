import type { Host } from './host.js'
import type { Imports, Memory } from './webassembly.js'

const SUCCESS = 0
const NOT_SUPPORTED = 58

/** Nanoseconds may be more than a number of JavaScript holds exactly; halves of them are not. */
const HALF = 2 ** 32

/** The number of the clock that tells the date. */
const WALL_CLOCK = 0

/** Random bytes, many of which are fetched at a time: to ask for each few costs more than a call. */
function randomness(host: Host): (into: Uint8Array) => void {
  const pool = new Uint8Array(4096)
  let left = 0
  return (into) => {
    if (into.length > pool.length) {
      host.random(into)
      return
    }
    if (left < into.length) {
      host.random(pool)
      left = pool.length
    }
    const taken = pool.subarray(left - into.length, left)
    into.set(taken)
    // Nobody finds them here again.
    taken.fill(0)
    left -= into.length
  }
}

/** What a module needs of WASI, the system interface of WebAssembly. */
export interface System {
  readonly imports: Imports
  /** The memory of the module that has these imports. */
  serve(memory: Memory): void
}

/** Clocks, randomness and files for a module. It never sleeps: `sleep` hears for how long it would. */
export function wasi(host: Host, sleep: (pauseMs: number) => void): System {
  let memory: Memory
  let view = new DataView(new ArrayBuffer(0))
  let bytes = new Uint8Array(view.buffer)
  /** The module's memory. It moves when it grows, which empties `bytes`: that is quicker to see than `memory.buffer`. */
  const at = (): DataView => {
    if (bytes.length === 0) {
      view = new DataView(memory.buffer)
      bytes = new Uint8Array(view.buffer)
    }
    return view
  }
  const { date, steady } = host.clocks
  const fill = randomness(host)
  const decoder = new TextDecoder()
  const none = (): number => NOT_SUPPORTED

  const functions = {
    clock_time_get(clock: number, _precision: bigint, into: number): number {
      const ns = (clock === WALL_CLOCK ? date() : steady()) * 1e6
      const words = at()
      words.setUint32(into, ns % HALF, true)
      words.setUint32(into + 4, ns / HALF, true)
      return SUCCESS
    },
    random_get(into: number, length: number): number {
      fill(new Uint8Array(memory.buffer, into, length))
      return SUCCESS
    },
    // One subscription, to a clock: the pause stands at its byte 24. The event repeats its first eight bytes.
    poll_oneoff(subscription: number, event: number, _count: number, events: number): number {
      const words = at()
      const ns =
        words.getUint32(subscription + 28, true) * HALF + words.getUint32(subscription + 24, true)
      sleep(ns / 1e6)
      words.setBigUint64(event, words.getBigUint64(subscription, true), true)
      words.setUint32(event + 8, 0, true)
      words.setUint32(events, 1, true)
      return SUCCESS
    },
    environ_sizes_get(count: number, bytes: number): number {
      at().setUint32(count, 0, true)
      at().setUint32(bytes, 0, true)
      return SUCCESS
    },
    environ_get: (): number => SUCCESS,
    // What Rust's library says before it aborts.
    fd_write(_file: number, pieces: number, count: number, written: number): number {
      let length = 0
      let text = ''
      for (let piece = pieces; piece < pieces + 8 * count; piece += 8) {
        const size = at().getUint32(piece + 4, true)
        text += decoder.decode(new Uint8Array(memory.buffer, at().getUint32(piece, true), size))
        length += size
      }
      at().setUint32(written, length, true)
      console.error(text.trimEnd())
      return SUCCESS
    },
    proc_exit(code: number): never {
      throw new Error(`the engine has ended with ${code}`)
    },
    sched_yield: (): number => SUCCESS,
    ...host.files(at, () => memory),
  }
  // There are no threads, and nothing else is written.
  const orNone = { get: (known: object, name: string): unknown => Reflect.get(known, name) ?? none }
  return {
    imports: {
      wasi_snapshot_preview1: new Proxy(functions, orNone),
      env: new Proxy({}, orNone),
    },
    serve(of) {
      memory = of
    },
  }
}
