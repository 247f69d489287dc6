// This side of the engines: their objects, and the calls that they have yet to answer.
import type { Failure } from '../../native/index.js'
import { written } from './calls.js'
import { afterEnd, engineEnded } from './ended.js'
import type { Answered } from './engine.js'
import { CLASSES, defineMethods, Remote, type Callee } from './remote.js'
import type { Hearer, Runner } from './runner.js'

/** Kinds of deliveries, in the numbers of `src/answer.rs` and `ts/bridge.ts`. */
const DONE = 0
const FAILED = 1
const NEWS = 2
const ENDED = 3
const DROPPED = 4

/** Who has to answer each call, by its number. */
const pending = new Map<number, Session>()
let dispatch: (batch: unknown[]) => void = () => undefined
/** The number of the bridge, which is the same in every engine; 0 before the first. */
let bridge = 0

/** What this side has no more, the engine forgets. Weakly, or an engine's memory would have to wait for this callback. */
const collected = new FinalizationRegistry<readonly [number, WeakRef<Session>]>(
  ([number, session]) => session.deref()?.forget(number),
)

/** The dealings with one engine, from its start to its end. */
export class Session implements Callee, Hearer {
  readonly runner: Runner
  readonly #weak = new WeakRef(this)
  /** How many objects of the engine this side has. */
  #remotes = 0
  #unanswered = 0
  /** The number of the last call that closes a client. */
  #closing: number | undefined
  #hasEnded = false

  constructor(run: (session: Session) => Runner) {
    this.runner = run(this)
    if (bridge === 0) defineMethods(this.runner.begun.classes)
    bridge = this.runner.begun.bridge.$
  }

  /** Calls a method of the object `number`; functions are those of 0. */
  call(number: number, method: string, answered: Answered, given: unknown[]): unknown {
    if (answered === 'now') return this.#ask(number, method, given)
    if (answered !== 'never') {
      const id = given[answered] as number
      const failure = this.#obstacle(method, given)
      if (failure !== undefined) {
        dispatch([FAILED, id, failure])
        return undefined
      }
      pending.set(id, this)
      if (++this.#unanswered === 1) this.runner.keepAlive(true)
      if (method === 'close') this.#closing = id
    }
    this.#send(number, method, given)
    return undefined
  }

  /** Gives up all calls that have no answer yet. */
  cancelAll(): void {
    for (const [id, session] of pending) if (session === this) this.#send(bridge, 'cancel', [id])
  }

  forget(number: number): void {
    this.#remotes -= 1
    this.#send(number, 'forget', [])
    this.#rest()
  }

  /** Takes what the engine tells: kind, number and value in turn. */
  hear(answers: string): void {
    if (this.runner.whyEnded !== undefined) {
      // They were under way when it ended, and a lock among them is not renewed.
      this.end()
      return
    }
    const batch = JSON.parse(answers) as unknown[]
    const before = this.#unanswered
    for (let index = 0; index < batch.length; index += 3) {
      const id = batch[index + 1] as number
      if (batch[index] === NEWS) {
        // News for nobody ask whether this loop runs.
        if (id === 0) this.#send(bridge, 'beat', [])
      } else if (pending.delete(id)) {
        this.#unanswered -= 1
        if (id === this.#closing && batch[index] === DONE) this.runner.closed?.()
      }
      batch[index + 2] = this.#here(batch[index + 2])
    }
    if (before > 0 && this.#unanswered === 0) this.runner.keepAlive(false)
    dispatch(batch)
    this.#rest()
  }

  /** The engine has ended by itself: its locks are not renewed any more, and nobody answers what is pending. */
  end(): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    const failure = engineEnded(this.runner.whyEnded ?? '')
    const failed = this.#takePending().flatMap((id) => [FAILED, id, failure])
    this.runner.keepAlive(false)
    this.runner.listen(false)
    process.emitWarning(failure.message, { type: 'QuorlockWarning', code: 'QUORLOCK_ENGINE_ENDED' })
    // Not in the midst of a call that happens to notice.
    void Promise.resolve().then(() => {
      dispatch([ENDED, 0, this.#owns, ...failed])
    })
  }

  /** The engine is gone together with all who waited for it, so that there is nobody to tell. */
  drop(): void {
    dispatch([DROPPED, 0, { ids: this.#takePending(), owns: this.#owns }])
  }

  /** An engine of which nobody has anything is not listened to: that would keep this module, and a test file's world. */
  #rest(): void {
    if (this.#remotes === 0 && this.#unanswered === 0) this.runner.listen(false)
  }

  readonly #owns = (object: Remote): boolean => object.callee === this

  #takePending(): number[] {
    const ids = [...pending.keys()].filter((id) => pending.get(id) === this)
    for (const id of ids) pending.delete(id)
    this.#unanswered = 0
    return ids
  }

  #obstacle(method: string, given: unknown[]): Failure | undefined {
    const { whyEnded } = this.runner
    return whyEnded === undefined ? this.runner.refusal?.(method, given) : engineEnded(whyEnded)
  }

  #send(number: number, method: string, given: unknown[]): void {
    if (this.runner.whyEnded === undefined) this.runner.send(written(number, method, given))
  }

  #ask(number: number, method: string, given: unknown[]): unknown {
    const failure = this.#obstacle(method, given)
    if (failure !== undefined) return afterEnd(method, failure)
    const answer = this.runner.ask(written(number, method, given))
    if (answer === undefined) return afterEnd(method, engineEnded(this.runner.whyEnded ?? ''))
    return this.#here(JSON.parse(answer))
  }

  /** `value`, or an object of this side where it stands for one in the engine; 0 is none. */
  #here(value: unknown): unknown {
    if (typeof value !== 'object' || value === null || !('$' in value)) return value
    const { $: number, class: name } = value as { $: number; class: string }
    if (number === 0) return undefined
    const remote = new (CLASSES[name] ?? Remote)(number, this)
    collected.register(remote, [number, this.#weak])
    this.#remotes += 1
    return remote
  }
}

/** This environment's bridge to its engines. */
export class SessionBridge {
  constructor(dispatcher: (batch: unknown[]) => void) {
    dispatch = dispatcher
  }

  toJSON(): number {
    return bridge
  }

  closeAtExit(): void {
    // Done by whoever runs an engine.
  }

  /** The dispatcher is kept by this module. */
  keepListening(_: boolean): void {
    // Nothing is to be done.
  }

  cancel(id: number): void {
    pending.get(id)?.call(bridge, 'cancel', 'never', [id])
  }
}
