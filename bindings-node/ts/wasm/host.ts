// What an engine needs of the runtime around it.
import type { Memory } from './webassembly.js'

/** Who uses an engine, and where. */
export interface Place {
  readonly machine: string
  readonly process: number
}

/** The date, with more than its whole milliseconds, and a clock that goes on while the machine sleeps. In milliseconds. */
export interface Clocks {
  readonly date: () => number
  readonly steady: () => number
}

/** What the module has for whoever gives it sockets. */
export interface Exports {
  readonly memory: Memory
  /** Room for so many bytes, which the next call is about. */
  room(length: number): number
  socket_ready(socket: number, length: number): void
  socket_received(socket: number, length: number): void
  socket_drained(socket: number): void
  socket_ended(socket: number, length: number): void
}

/** The connections of one module. */
export interface Network {
  /** What `src/wasm/host.rs` imports for them. */
  readonly imports: object
  readonly isInUse: boolean
  /** The exports of the module that has these imports. */
  serve(engine: Exports): void
  closeAll(): void
}

export interface Timers {
  /** Calls `ring` once the events that are already there have been handled. */
  soon(ring: () => void): void
  /** Calls `ring` after `ms`, unless the function that it returns is called first. */
  after(ms: number, ring: () => void): () => void
}

export interface Host {
  readonly place: Place
  readonly clocks: Clocks
  readonly timers: Timers
  random(into: Uint8Array): void
  /** The functions of WASI that read files. `at` is a view of the memory. */
  files(at: () => DataView, memory: () => Memory): object
  /** `happened` is called whenever the module has been told something. */
  network(happened: () => void): Network
}
