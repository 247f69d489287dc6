import type { Exports, Host, Network, Timers } from './host.js'
import { wasi } from './wasi.js'
import { webAssembly } from './webassembly.js'

const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** The longest that a timer of JavaScript can wait. */
const PAUSE_MAX_MS = 2 ** 31 - 1

/** The module's exports, beside those for sockets. */
interface EngineExports extends Exports {
  _initialize?(): void
  begin(process: number, length: number): void
  call(length: number): number
  describe(): void
  turn(): void
}

/** How a method answers: at once, never, or later to the call whose number is the argument at this index. */
export type Answered = 'now' | 'never' | number

/** The methods of the module's classes. */
export type Classes = Readonly<Record<string, Readonly<Record<string, Answered>>>>

/** What a module begins with: its bridge, and the methods of its classes. */
export interface Begun {
  readonly bridge: { readonly $: number }
  readonly classes: Classes
}

/**
 * The engine as WebAssembly, on this thread. It has a turn after each call, when something came from a server, and when
 * it is time for what it waits for.
 */
export class Engine {
  readonly begun: Begun
  readonly network: Network
  readonly #timers: Timers
  readonly #exports: EngineExports
  readonly #tell: (answers: string) => void
  /** What the module has told last. */
  #told = ''
  #isDue = false
  #clearAlarm: (() => void) | undefined
  #alarmAt = Infinity
  /** How long the engine believes to sleep; less than 0 where it has more to do. */
  #pauseMs = -1

  /** Answers and news go to `tell`, as `dispatch` takes them and in JSON. */
  constructor(module: object, host: Host, tell: (answers: string) => void) {
    this.#tell = tell
    this.#timers = host.timers
    this.network = host.network(() => {
      this.#soon()
    })
    const system = wasi(host, (pauseMs) => {
      this.#pauseMs = pauseMs
    })
    const imports = {
      ...this.network.imports,
      reply: (at: number, length: number): void => {
        this.#told = decoder.decode(new Uint8Array(this.#exports.memory.buffer, at, length))
      },
    }
    const { Instance } = webAssembly()
    const instance = new Instance(module, { ...system.imports, host: imports })
    this.#exports = instance.exports as unknown as EngineExports
    system.serve(this.#exports.memory)
    this.network.serve(this.#exports)
    this.#exports._initialize?.()
    this.#exports.begin(host.place.process, this.#put(host.place.machine))
    const bridge = JSON.parse(this.#told) as Begun['bridge']
    this.#exports.describe()
    this.begun = { bridge, classes: JSON.parse(this.#told) as Classes }
  }

  /** Makes the calls in `calls`, in JSON. What the last one returns, in JSON as well. */
  call(calls: string): string {
    const isDone = this.#exports.call(this.#put(calls)) === 1
    const told = this.#told
    this.#soon()
    if (!isDone) throw new TypeError(told)
    return told
  }

  /** Makes calls that return nothing, and has their commands sent without waiting for the event loop. */
  callAndTurn(calls: string): void {
    this.#isDue = true
    this.call(calls)
    this.turn()
  }

  /** Gives the engine its turn now. */
  turn(): void {
    this.#isDue = false
    this.#told = ''
    this.#pauseMs = -1
    this.#exports.turn()
    if (this.#pauseMs < 0) this.#soon()
    else this.#wakeAfter(this.#pauseMs)
    if (this.#told !== '') this.#tell(this.#told)
  }

  /** Clears the timer, so that the engine has no turn before the next call. */
  sleep(): void {
    this.#clearAlarm?.()
    this.#alarmAt = Infinity
  }

  /** Gives the engine its turn once everything has come that is there. */
  #soon(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#timers.soon(() => {
      if (this.#isDue) this.turn()
    })
  }

  #wakeAfter(pauseMs: number): void {
    const at = performance.now() + pauseMs
    // One that rings too early does no harm; to set it anew each time costs more.
    if (at >= this.#alarmAt) return
    this.#clearAlarm?.()
    this.#alarmAt = at
    const ring = (): void => {
      this.#alarmAt = Infinity
      this.turn()
    }
    this.#clearAlarm = this.#timers.after(Math.min(Math.ceil(pauseMs), PAUSE_MAX_MS), ring)
  }

  /** Puts `text` where the module reads it, and tells how long it is there. */
  #put(text: string): number {
    // No letter of UTF-16 takes more than three bytes.
    const most = text.length * 3
    const at = this.#exports.room(most)
    return encoder.encodeInto(text, new Uint8Array(this.#exports.memory.buffer, at, most)).written
  }
}
