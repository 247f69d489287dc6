import { Engine, type Begun } from './engine.js'
import type { Host } from './host.js'
import type { Hearer } from './runner.js'

/** An engine on the caller's thread. Where it fails it ends alone, as one on a thread of its own would. */
export class InlineEngine {
  readonly #engine: Engine
  readonly #hearer: Hearer
  #deferred: string[] = []
  #whyEnded: string | undefined
  /** Whether it may do without a timer once its last connection is closed. */
  maySleep = false

  constructor(module: object, host: Host, hearer: Hearer) {
    this.#hearer = hearer
    const guarded = (ring: () => void) => (): void => {
      this.#turn(ring)
    }
    const timers: Host['timers'] = {
      soon(ring) {
        host.timers.soon(guarded(ring))
      },
      after: (ms, ring) => host.timers.after(ms, guarded(ring)),
    }
    this.#engine = new Engine(module, { ...host, timers }, (answers) => {
      hearer.hear(answers)
    })
  }

  get begun(): Begun {
    return this.#engine.begun
  }

  get whyEnded(): string | undefined {
    return this.#whyEnded
  }

  /** Makes a call behind all earlier ones. What it returns, or nothing where the engine has ended. */
  ask(call: string): string | undefined {
    this.defer(call)
    try {
      return this.#flush()
    } catch (error) {
      // A call that it cannot read leaves the engine intact.
      if (error instanceof TypeError) throw error
      this.#end(error)
      return undefined
    }
  }

  /** Keeps a call that returns nothing for the next call or turn. */
  defer(call: string): void {
    this.#deferred.push(call)
  }

  /** Gives the engine a turn without waiting for the event loop. */
  turn(): void {
    this.#turn(() => {
      this.#engine.turn()
    })
  }

  #flush(): string {
    return this.#engine.call(`[${this.#deferred.splice(0).join()}]`)
  }

  #turn(ring: () => void): void {
    if (this.#whyEnded !== undefined) return
    try {
      if (this.#deferred.length > 0) this.#flush()
      ring()
      if (this.maySleep && !this.#engine.network.isInUse) this.#engine.sleep()
    } catch (error) {
      this.#end(error)
    }
  }

  #end(error: unknown): void {
    this.#whyEnded = String(error)
    this.#engine.sleep()
    this.#engine.network.closeAll()
    this.#hearer.end()
  }
}
