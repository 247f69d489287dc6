import { AsyncResource } from 'node:async_hooks'
import { inspect } from 'node:util'

import type { NativeGuard, TicketReport } from '../native/index.js'
import { bridge, call, keep, kept, letGo, listen, type Abortable } from './bridge.js'
import type { Client } from './client.js'
import { errorOf, invalid, type QuorlockError } from './errors.js'
import * as input from './input.js'
import { EXPIRES_SOON_MS, keepAliveForListeners, untilOver } from './loss-signal.js'
import type { LossReason, Mode, Released } from './reports.js'
import { Ticket, ticketOf } from './ticket.js'

/** Options of {@link Guard.detach}. */
export interface DetachOptions {
  /**
   * How long the job may stay in its queue: the ticket is good for so long from now. 10 ms to 24 h, and never less
   * than the lease's own ttl, which is the default.
   */
  readonly ttlMs?: number | undefined
}

const DETACH_OPTIONS: ReadonlySet<string> = new Set(['ttlMs'])

/** Options of {@link Guard.extend}. */
export interface ExtendOptions {
  /**
   * How long the lock lives without renewal from now on, be that longer or shorter than before: 10 ms to 24 h. As long
   * as it did by default.
   */
  readonly ttlMs?: number | undefined
}

const EXTEND_OPTIONS: ReadonlySet<string> = new Set(['ttlMs'])

/** Options of {@link Guard.upgrade}. */
export interface UpgradeOptions {
  /** How long to wait for the readers to leave, in milliseconds; as long as the client waits by default. */
  readonly waitMs?: number | undefined
  /** Gives up waiting when aborted: the guard holds the lock as before. */
  readonly signal?: AbortSignal | undefined
}

const UPGRADE_OPTIONS: ReadonlySet<string> = new Set(['waitMs', 'signal'])

/** What the guards of one lock share: how many of them have it. */
interface Holding {
  guards: number
}

/** What tells of a guard when it is gone. */
interface Trace {
  readonly native: NativeGuard
  readonly resource: string
  readonly holding: Holding
}

/** Guards that nobody has ended yet: one that is collected first was never kept, which is a mistake. */
const open = new FinalizationRegistry<Trace>(({ native, resource, holding }) => {
  const isGivenBack = native.isHeld() && --holding.guards === 0
  native.abandon()
  if (!isGivenBack) return
  const message =
    `the lock on ${inspect(resource)} was given back because nobody kept its guard: ` +
    'use using(), "await using", or keep what acquire() returns'
  process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_GUARD_NOT_KEPT' })
})

let make: (native: NativeGuard, client: Client, resource: string, owner?: object) => Guard

/**
 * A held lock, the only thing here that has state.
 *
 * The engine renews it in the background, also while the event loop is blocked, until it is
 * released, handed over, lost, or the cap on its hold time is reached.
 *
 * Keep it as long as you need the lock. Where a guard is collected as garbage the lock is given back, in the
 * middle of the work, and the process warns with the code `QUORLOCK_GUARD_NOT_KEPT`. Where its
 * {@link Guard.signal} was used it is not collected before the lock ends.
 */
export class Guard {
  /** The resource this lock is for. */
  readonly resource: string
  readonly #native: NativeGuard
  /** Keeps the client, and with it the listener of its events, as long as a lock is held. */
  readonly #client: Client
  /** Whose end would end the lock, kept as long as the guard: an election. */
  readonly #owner: object | undefined
  readonly #holding: Holding
  #controller: AbortController | undefined
  /** Where the signal was first read. The news of a loss come in the context in which this module was loaded. */
  #context: AsyncResource | undefined
  #lossListeners: Set<() => void> | undefined
  /** The pending promises of {@link Guard.keepUntil}. Each resolves with the error if its work failed. */
  #kept: Set<Promise<Error | undefined>> | undefined
  #isEnded = false
  /** True if the guard ended without marking its work as done. */
  #isAbandoned = false

  private constructor(
    native: NativeGuard,
    client: Client,
    resource: string,
    owner?: object,
    holding: Holding = { guards: 0 },
  ) {
    this.#native = native
    this.#client = client
    this.resource = resource
    this.#owner = owner
    this.#holding = holding
    // A lock with an owner is the owner's to keep.
    if (owner !== undefined) return
    holding.guards++
    open.register(this, { native, resource, holding }, this)
  }

  static {
    make = (native, client, resource, owner) => new Guard(native, client, resource, owner)
  }

  /** The client this lock was acquired with. */
  get client(): Client {
    return this.#client
  }

  /**
   * True where the lock may be used at this moment. Local and synchronous; it tells the truth also
   * right after the event loop was blocked, whether or not the loss was signalled yet.
   */
  get isHeld(): boolean {
    return this.#native.isHeld()
  }

  /** How long the lock may still be used unless it is renewed, in milliseconds; 0 once it may not. */
  get remainingMs(): number {
    return this.#native.remainingMs()
  }

  /**
   * The fencing token: hand it to every store you write to. It grows with each holder and stays
   * below 2^53. `null` where fencing is off or a majority of the nodes cannot count.
   */
  get fencingToken(): number | null {
    return this.#native.fencingToken()
  }

  /** True where this lock came by a ticket, without a gap since the publisher acquired it. */
  get isAdopted(): boolean {
    return this.#native.isAdopted()
  }

  /** True where this lock is of a job that is done once: releasing it says that it is done. */
  get isOnce(): boolean {
    return this.#native.isOnce()
  }

  /** The resources this lock is for: one, or those of a multi-resource lock. */
  get resources(): readonly string[] {
    return this.#native.resources()
  }

  /** The slots of a semaphore that are held, each below its limit; empty for any other lock. */
  get slots(): readonly number[] {
    return this.#native.slots()
  }

  /** How a read/write lock is held now; `null` for any other lock. */
  get mode(): Mode | null {
    return this.#native.mode() as Mode | null
  }

  /** Why the lock was lost; `null` where it was not. */
  get loss(): LossReason | null {
    return this.#native.loss() as LossReason | null
  }

  /**
   * Aborted once when the lock is lost, with a {@link LeaseLostError} as its reason; never where it
   * is released or handed over first. Hand it to whatever does the work. Its listeners run in the
   * AsyncLocalStorage context in which it was first read.
   *
   * If the lease expires within 5 s, a listener keeps the process alive until the lease expires or is renewed. To wait
   * longer, use {@link Guard.waitForLoss}.
   */
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      const controller = new AbortController()
      this.#controller = controller
      if (this.loss !== null) {
        controller.abort(this.#error())
      } else {
        // Not AsyncLocalStorage.snapshot(), which takes many times as long: using() reads every signal.
        this.#context = new AsyncResource('QuorlockGuard')
        // The work that listens to the signal may not know its guard.
        if (this.isHeld) keep(this, this.#native)
        this.#native.watch(bridge, listen(this))
        if (this.remainingMs <= EXPIRES_SOON_MS) keepAliveForListeners(this, controller.signal)
      }
    }
    return this.#controller.signal
  }

  /**
   * Throws where the lock may not be used now. Put it before each step that needs the lock.
   *
   * @throws {LeaseLostError} where it was lost
   * @throws {NotHeldError} where it was released or handed over
   */
  check(): void {
    if (this.isHeld) return
    const error = this.#error()
    if (error !== undefined) throw error
  }

  /**
   * One more guard of the same lock, for the same owner: a part of the work that locks for itself gets
   * it from whoever has the lock already. Local.
   *
   * Each guard is released by itself; the lock is given back with the last one, whose release says
   * whether the work is done. An inner release is `still_held`. A loss reaches all.
   *
   * @throws {LeaseLostError} where it was lost
   * @throws {NotHeldError} where this guard was released or the lock handed over
   */
  reenter(): Guard {
    const made = this.#native.reenter()
    if ('code' in made) throw errorOf(made)
    return new Guard(made, this.#client, this.resource, this.#owner, this.#holding)
  }

  /**
   * Keeps the lock until `promise` settles, even if the locked function returns or this guard is released first.
   *
   * `using` still resolves when its function returns, and the guard stays valid until the promise settles. `once.run`
   * and job processors wait for the promise. If it rejects, the job does not count as done.
   *
   * ```ts
   * await mutex.using((guard) => {
   *   const upload = startUpload()
   *   guard.keepUntil(upload.done)
   *   return upload
   * })
   * ```
   *
   * @throws {InvalidArgumentError} if `promise` is not a promise
   * @throws {LeaseLostError} if the lock was lost
   * @throws {NotHeldError} if this guard was released or detached
   */
  keepUntil(promise: PromiseLike<unknown>): void {
    if (typeof (promise as Partial<PromiseLike<unknown>> | undefined)?.then !== 'function') {
      throw invalid('keep_until.promise', `must be a promise, is ${input.kind(promise)}`)
    }
    this.check()
    const share = this.reenter()
    const kept = (this.#kept ??= new Set())
    const settled = Promise.resolve(promise)
      .then(
        () => undefined,
        (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
      )
      .then(async (error) => {
        // The last guard of a lock decides whether its work counts as done.
        if (error === undefined && !this.#isAbandoned) await share.release().catch(() => undefined)
        else share.abandon()
        if (error === undefined) kept.delete(settled)
        return error
      })
    kept.add(settled)
  }

  /**
   * Resolves with `true` when the lock is lost, or with `false` when it is released or detached first. Unlike a held
   * lock, this call keeps the process alive.
   */
  async waitForLoss(): Promise<boolean> {
    const { signal } = this
    if (!signal.aborted) await untilOver(this, signal)
    return this.loss !== null
  }

  /**
   * Renews the lock now, beside the background renewal; to another time, where one is given.
   *
   * @throws {LeaseLostError} where it is lost
   * @throws {NotHeldError} where it was released or handed over
   * @throws {QuorumUnavailableError} where too few nodes confirmed in time; the old validity stands
   * @throws {InvalidArgumentError} where `ttlMs` is out of bounds
   */
  async extend(options?: ExtendOptions): Promise<void> {
    const { ttlMs } = input.options('extend', options, EXTEND_OPTIONS)
    const ttl = input.optionalNumber('extend.ttl_ms', ttlMs)
    await this.#call((id) => {
      this.#native.extend(bridge, id, ttl)
    })
  }

  /**
   * Makes this guard of a read/write lock a writer's, with a new, larger fencing token.
   *
   * An upgradeable guard waits until the readers have left; no new reader comes in meanwhile. A reader is
   * tried once, whatever the wait: two that waited would wait for each other. Where it fails or is aborted,
   * the guard holds the lock as it did before.
   *
   * ```ts
   * const guard = await client.rwlock('catalogue').upgradeable().acquire()
   * if (await isStale()) {
   *   await guard.upgrade()
   *   await refresh(guard.fencingToken)
   *   await guard.downgrade() // the others may read again, this one goes on reading
   * }
   * ```
   *
   * @throws {LockTimeoutError} where others read for all the wait
   * @throws {LockContendedError} where others read and it does not wait
   * @throws {InvalidArgumentError} where it is no read/write lock, or was re-entered
   * @throws {QuorumUnavailableError | LeaseLostError | NotHeldError | AbortError | ClientClosedError}
   */
  async upgrade(options?: UpgradeOptions): Promise<void> {
    const given = input.options('upgrade', options, UPGRADE_OPTIONS)
    const terms = { waitMs: input.optionalNumber('acquire.wait_ms', given.waitMs) }
    const signal = input.optionalSignal('upgrade.signal', given.signal)
    await this.#call(
      (id) => {
        this.#native.upgrade(bridge, id, terms)
      },
      { signal, operation: 'upgrade', resource: this.resource },
    )
  }

  /**
   * Makes this guard of a read/write lock a reader's, at once, and lets other readers in. It keeps its
   * validity and its fencing token.
   *
   * @throws {InvalidArgumentError} where it is no read/write lock, or was re-entered
   * @throws {LeaseLostError | NotHeldError}
   */
  downgrade(): Promise<void> {
    return this.#call((id) => {
      this.#native.downgrade(bridge, id)
    })
  }

  /**
   * Gives the lock back on every node, in one round, within one node timeout. It may be called
   * again, and tells the same each time.
   *
   * @throws {NotHeldError} where the lock was handed over. That the lease had expired, or that too
   * few nodes answered, is a result and not an error.
   */
  release(): Promise<Released> {
    this.#end()
    return this.#call((id) => {
      this.#native.release(bridge, id)
    })
  }

  /**
   * Gives the lock back, and makes sure that it counts, as a job that is done once wants to know.
   *
   * @throws {LeaseLostError} where the lease was gone before: the work does not count as done
   * @throws {QuorumUnavailableError} where too few nodes confirmed in time; they are told further
   * @throws {NotHeldError} where the lock was handed over
   */
  complete(): Promise<void> {
    this.#end()
    return this.#call((id) => {
      this.#native.complete(bridge, id)
    })
  }

  /**
   * Gives the lock back in the background, without saying that the work is done: a ticket that the
   * lock came by is not used up, so that a redelivery of the job may go on. For work that failed.
   * Does nothing once the lock is released or handed over.
   */
  abandon(): void {
    this.#isAbandoned ||= !this.#isEnded
    this.#end()
    this.#native.abandon()
  }

  /**
   * Hands the lock over: the guard ends here, and whoever adopts the ticket goes on with it. Nothing
   * renews the lock until it is adopted.
   *
   * @throws {LeaseLostError} where it is lost
   * @throws {NotHeldError} where it was released or handed over
   * @throws {QuorumUnavailableError} where too few nodes confirmed; the guard still holds the lock
   * @throws {InvalidArgumentError} where `ttlMs` is out of bounds
   */
  async detach(options?: DetachOptions): Promise<Ticket> {
    const { ttlMs } = input.options('detach', options, DETACH_OPTIONS)
    const ttl = input.optionalNumber('detach.ttl_ms', ttlMs)
    const report = await this.#call<TicketReport>((id) => {
      this.#native.detach(bridge, id, ttl)
    })
    this.#end()
    return ticketOf(report)
  }

  /**
   * Gives the lock back at the end of an `await using` block, unless it was handed over. A block may end by
   * an exception: a job that is done once, or whose lock came by a ticket, counts as done only where the
   * guard was released before.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isAbandoned ||= !this.#isEnded
    this.#end()
    await this.#call((id) => {
      this.#native.giveUp(bridge, id)
    })
  }

  /** @internal What stands in the lock's key on the nodes: a secret. */
  get value(): string {
    return this.#native.value()
  }

  /** @internal True once this guard was released, abandoned or detached. */
  get isEnded(): boolean {
    return this.#isEnded
  }

  /** @internal True if a promise of {@link Guard.keepUntil} is pending or has rejected. */
  get hasKeptWork(): boolean {
    return this.#kept !== undefined && this.#kept.size > 0
  }

  /** @internal Waits for the promises of {@link Guard.keepUntil}, including later ones. Returns the first error. */
  async keptWork(): Promise<Error | undefined> {
    let first: Error | undefined
    for (const settled of this.#kept ?? []) {
      const error = await settled
      first ??= error
    }
    return first
  }

  /**
   * @internal Calls `listener` after {@link Guard.signal}, which must have been read, is aborted. Returns a function
   * that removes the listener. Unlike listeners of the signal, these have no limit and do not keep the process alive.
   */
  onLoss(listener: () => void): () => void {
    const listeners = (this.#lossListeners ??= new Set()).add(listener)
    return () => listeners.delete(listener)
  }

  /** @internal */
  hear(): void {
    letGo(this)
    this.#context?.runInAsyncScope(() => {
      this.#controller?.abort(this.#error())
      for (const listener of this.#lossListeners ?? []) listener()
    })
  }

  [inspect.custom](): string {
    const { resource, isHeld, remainingMs, fencingToken } = this
    return `Guard ${inspect({ resource, isHeld, remainingMs, fencingToken })}`
  }

  /** Whoever had this guard is done with it. */
  #end(): void {
    this.#isEnded = true
    letGo(this)
    if (open.unregister(this)) this.#holding.guards--
  }

  #call<T>(start: (id: number) => void, abortable?: Abortable): Promise<T> {
    return call(start, abortable, this)
  }

  /** Why the lock may not be used now. */
  #error(): QuorlockError | undefined {
    const failure = this.#native.check()
    return failure === null ? undefined : errorOf(failure, { loss: this.loss })
  }
}

/** The guard of a lock that the engine won; it keeps `owner` from being collected. */
export function guardOf(
  native: NativeGuard,
  client: Client,
  resource: string,
  owner?: object,
): Guard {
  return make(native, client, resource, owner)
}

/** The locks of `client` have ended with it. */
export function forget(client: Client): void {
  for (const one of kept.keys()) if (one instanceof Guard && one.client === client) letGo(one)
}
