/**
 * Ties the WebAssembly engine of one client to the Cloudflare request or Durable Object that created it.
 *
 * Only its timer keeps a running engine alive, and the platform drops timers when a request ends. The calls and guards
 * that a cancelled request leaves behind therefore do not retain the engine's memory.
 */

import type { Failure } from '../../../native/index.js'
import type { ModuleInfo } from '../engine.js'
import type { Host } from '../host.js'
import { InlineEngine } from '../inline.js'
import type { Runner } from '../runner.js'
import type { Session } from '../session.js'
import { checkWorkerSupport, OTHER_REQUEST } from './limits.js'
import { markRequest } from './request.js'

/** Cleans up after a request. The garbage collection of its engine is the only sign that it has ended. */
const collected = new FinalizationRegistry<WeakRef<Session>>((session) => session.deref()?.drop())

/** A runner that rejects calls from other requests. */
export class RequestEngine implements Runner {
  readonly info: ModuleInfo
  readonly #isOwnRequest = markRequest()
  readonly #running: WeakRef<InlineEngine>
  /** A strong reference to the engine while it has no timer. A timer would keep a Durable Object awake and billed. */
  #sleeping: InlineEngine | undefined
  #isDone = false

  constructor(module: object, host: Host, session: Session) {
    const engine = new InlineEngine(module, host, session)
    this.info = engine.info
    this.#running = new WeakRef(engine)
    collected.register(engine, new WeakRef(session))
  }

  get #engine(): InlineEngine | undefined {
    return this.#sleeping ?? this.#running.deref()
  }

  get stopReason(): string | undefined {
    return this.#engine?.stopReason
  }

  checkSupported(method: string, args: readonly unknown[]): Failure | undefined {
    if (this.#engine === undefined || !this.#isOwnRequest()) return OTHER_REQUEST
    return checkWorkerSupport(method, args)
  }

  send(call: string): void {
    if (this.#isOwnRequest()) this.#engine?.callSync(call)
    // Outside the request, as in a finalizer, queue the call. It would trigger a turn that cannot use the sockets.
    else this.#engine?.defer(call)
  }

  callSync(call: string): string | undefined {
    return this.#engine?.callSync(call)
  }

  keepAlive(keep: boolean): void {
    const engine = this.#engine
    if (engine === undefined) return
    engine.maySleep = this.#isDone && !keep
    this.#sleeping = engine.maySleep ? engine : undefined
  }

  listen(listen: boolean): void {
    if (listen) return
    this.onClientClosed()
    this.keepAlive(false)
  }

  onClientClosed(): void {
    this.#isDone = true
  }
}
