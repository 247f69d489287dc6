/**
 * Runs the WebAssembly engine on the caller's thread, for runtimes in which no worker thread is available.
 *
 * Locks are not renewed while the event loop is blocked. A crash of the engine is caught, so that it stops only the
 * engine and not the application.
 */

import { Engine, type ModuleInfo } from './engine.js'
import type { Host } from './host.js'
import type { EngineListener } from './runner.js'

/** An engine on the caller's thread. */
export class InlineEngine {
  readonly #engine: Engine
  readonly #listener: EngineListener
  #deferred: string[] = []
  #stopReason: string | undefined
  /** Whether the engine may cancel its timer once its last connection is closed. */
  maySleep = false

  constructor(module: object, host: Host, listener: EngineListener) {
    this.#listener = listener
    const guarded = (callback: () => void) => (): void => {
      this.#turn(callback)
    }
    const timers: Host['timers'] = {
      soon(callback) {
        host.timers.soon(guarded(callback))
      },
      after: (ms, callback) => host.timers.after(ms, guarded(callback)),
    }
    this.#engine = new Engine(module, { ...host, timers }, (batch) => {
      listener.onBatch(batch)
    })
  }

  get info(): ModuleInfo {
    return this.#engine.info
  }

  get stopReason(): string | undefined {
    return this.#stopReason
  }

  /** Runs `call` after any deferred calls. Returns its result, or `undefined` if the engine crashed. */
  callSync(call: string): string | undefined {
    this.defer(call)
    try {
      return this.#flush()
    } catch (error) {
      // A malformed call does not damage the engine.
      if (error instanceof TypeError) throw error
      this.#end(error)
      return undefined
    }
  }

  /** Queues a call without a result until the next call or turn. */
  defer(call: string): void {
    this.#deferred.push(call)
  }

  /** Runs the engine's ready tasks without waiting for the event loop. */
  turn(): void {
    this.#turn(() => {
      this.#engine.turn()
    })
  }

  #flush(): string {
    return this.#engine.call(`[${this.#deferred.splice(0).join()}]`)
  }

  #turn(callback: () => void): void {
    if (this.#stopReason !== undefined) return
    try {
      if (this.#deferred.length > 0) this.#flush()
      callback()
      if (this.maySleep && !this.#engine.network.isInUse) this.#engine.sleep()
    } catch (error) {
      this.#end(error)
    }
  }

  #end(error: unknown): void {
    this.#stopReason = String(error)
    this.#engine.sleep()
    this.#engine.network.closeAll()
    this.#listener.onStopped()
  }
}
