import type { Failure } from '../../../native/index.js'
import type { Begun } from '../engine.js'
import type { Host } from '../host.js'
import { InlineEngine } from '../inline.js'
import type { Runner } from '../runner.js'
import type { Session } from '../session.js'
import { beyondLimits, OTHER_REQUEST } from './limits.js'
import { markRequest } from './request.js'

/** Nothing tells of the end of a request but that its engine is collected. */
const collected = new FinalizationRegistry<WeakRef<Session>>((session) => session.deref()?.drop())

/**
 * The engine of one client, which belongs to the request or Durable Object that made it.
 *
 * A running engine is kept by its timer alone, which the platform drops with the request. So the calls and guards that a
 * cancelled request leaves behind do not keep the engine's memory.
 */
export class RequestEngine implements Runner {
  readonly begun: Begun
  readonly #isOwnRequest = markRequest()
  readonly #running: WeakRef<InlineEngine>
  /** The engine while it may have no timer: that would keep a Durable Object awake, and billed. */
  #sleeping: InlineEngine | undefined
  #isDone = false

  constructor(module: object, host: Host, session: Session) {
    const engine = new InlineEngine(module, host, session)
    this.begun = engine.begun
    this.#running = new WeakRef(engine)
    collected.register(engine, new WeakRef(session))
  }

  get #engine(): InlineEngine | undefined {
    return this.#sleeping ?? this.#running.deref()
  }

  get whyEnded(): string | undefined {
    return this.#engine?.whyEnded
  }

  refusal(method: string, given: readonly unknown[]): Failure | undefined {
    if (this.#engine === undefined || !this.#isOwnRequest()) return OTHER_REQUEST
    return beyondLimits(method, given)
  }

  send(call: string): void {
    if (this.#isOwnRequest()) this.#engine?.ask(call)
    // As from a finalizer. The turn that follows a call would run outside the request, without its sockets.
    else this.#engine?.defer(call)
  }

  ask(call: string): string | undefined {
    return this.#engine?.ask(call)
  }

  keepAlive(keep: boolean): void {
    const engine = this.#engine
    if (engine === undefined) return
    engine.maySleep = this.#isDone && !keep
    this.#sleeping = engine.maySleep ? engine : undefined
  }

  listen(listen: boolean): void {
    if (listen) return
    this.closed()
    this.keepAlive(false)
  }

  closed(): void {
    this.#isDone = true
  }
}
