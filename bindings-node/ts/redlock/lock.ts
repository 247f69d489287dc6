/**
 * Implements redlock's `Lock` class.
 *
 * A lock that this process acquired is released and extended through Quorlock's engine (see `lease.ts`). redlock also
 * lets another process rebuild a lock from its resources and value. Such a restored lock has no engine, so it is
 * updated with scripts through the application's Redis clients (see `stored.ts`).
 */

import { setTimeout as delay } from 'node:timers/promises'

import { invalid, LeaseLostError, QuorumUnavailableError } from '../errors.js'
import type { Guard } from '../guard.js'
import * as input from '../input.js'
import { mergeSettings, namesOf, numberOf, waitOf, type Settings } from './arguments.js'
import { callbackOf, withCallback, type Callback } from './callbacks.js'
import {
  attemptsOf,
  failureOf,
  ResourceLockedError,
  statsOf,
  type ExecutionResult,
  type ExecutionStats,
  type Version,
} from './errors.js'
import type { Redlock } from './index.js'
import type { Lease } from './lease.js'
import { sessions, type Call, type Session } from './session.js'
import { canEvaluate, updateStored } from './stored.js'

/** redlock's default allowance for clock drift, for locks that are extended without the engine. */
const DRIFT_FACTOR = 0.01
const DRIFT_MS = 2

/** A lock that was acquired. It expires at `expiration` unless it is extended. */
export class Lock {
  /** The names of the locked resources. */
  readonly resources: string[]
  /** The attempts that were made to acquire the lock. With the redlock 4 API, this is the number of attempts. */
  readonly attempts: ExecutionResult['attempts']
  /**
   * How many retries were left when the lock was acquired. Set only if the lock was acquired with the redlock 4 API.
   */
  readonly attemptsRemaining: number | undefined
  /** When the lock expires, comparable to `Date.now()`. 0 after a release. */
  expiration: number
  readonly #redlock: Redlock
  readonly #session: Session
  readonly #value: string
  readonly #version: Version
  readonly #names: string[]
  /** `undefined` if the lock was acquired by another process. */
  #lease: Lease | undefined

  /**
   * Restores a lock from its stored value, so that another process can release or extend it.
   *
   * Takes `(redlock, resource, value, expiration)` as in redlock 4, or
   * `(redlock, resources, value, attempts, expiration)` as in redlock 5.
   */
  constructor(
    redlock?: Redlock,
    resources?: string | readonly string[],
    value?: string,
    ...rest: (number | string | ExecutionResult['attempts'] | null | undefined)[]
  ) {
    const session = redlock && sessions.get(redlock)
    if (!redlock || !session) throw invalid('redlock', 'must be a Redlock from quorlock/redlock')
    this.#redlock = redlock
    this.#session = session
    this.#names = namesOf(resources)
    this.resources = [resources ?? []].flat()
    this.#value = input.string('value', value)
    // Own properties, so that `{ ...lock }` contains what is needed to restore the lock.
    Object.defineProperties(this, {
      value: { value: this.#value, enumerable: true },
      resource: { value: this.resources, enumerable: true },
    })
    // In redlock 4, the argument after `expiration` is a small count. In redlock 5 it is the timestamp.
    const isVersion5 = Array.isArray(rest[0]) || (!rest[0] && Number(rest[1]) > 2 ** 32)
    this.#version = isVersion5 ? 5 : 4
    const [expiration, attempts] = isVersion5 ? [rest[1], rest[0]] : rest
    this.expiration = numberOf('expiration', expiration ?? Infinity)
    this.attempts = attempts as ExecutionResult['attempts']
    this.attemptsRemaining = isVersion5 ? undefined : (rest[2] as number | undefined)
    this.#lease = session.leaseOf(this.#names, this.#value)
    this.#lease?.addUser(this)
  }

  /** The `Redlock` that this lock belongs to. */
  get redlock(): Redlock {
    return this.#redlock
  }

  /** An alias of {@link Lock.resources}, which redlock 4 calls `resource`. */
  get resource(): string[] {
    return this.resources
  }

  /**
   * Quorlock's guard of this lock, with the fencing token and a signal that is aborted if the lock is lost.
   *
   * @throws {InvalidArgumentError} if the lock was acquired by another process
   */
  get guard(): Guard {
    if (this.#lease !== undefined) {
      this.#lease.addUser(this.#lease.guard)
      return this.#lease.guard
    }
    const message =
      'a lock that was restored with new Lock() has no guard. ' +
      'To pass a guard to another process, use detach() and adopt()'
    throw invalid('guard', message)
  }

  /** The value of the lock's key. Anyone who knows it can release the lock. */
  get value(): string {
    return this.#value
  }

  /**
   * Releases the lock.
   *
   * @throws {ExecutionError} if the lock had expired, or too few servers responded
   */
  release(callback?: Callback): Promise<ExecutionResult> {
    return withCallback(this.releaseWith(undefined), callbackOf(callback), false)
  }

  /** Releases the lock like {@link Lock.release}, with the interface of redlock 4. */
  unlock(callback?: Callback): Promise<ExecutionResult> {
    return withCallback(this.releaseWith(undefined, 4), callbackOf(callback), false)
  }

  /**
   * Makes the lock expire `duration` milliseconds from now. Returns the same lock.
   *
   * @throws {ExecutionError} if the lock has expired, or too few servers responded
   */
  extend(duration: number, callback?: Callback<this>): Promise<this> {
    return withCallback(this.extendWith(duration, undefined), callbackOf(callback))
  }

  /** @internal Binds a newly acquired lock to its lease. */
  heldBy(lease: Lease): this {
    if (this.#lease !== lease) lease.addUser(this)
    this.#lease = lease
    return this
  }

  /** @internal */
  async releaseWith(
    given: Partial<Settings> | undefined,
    version = this.#version,
  ): Promise<ExecutionResult> {
    const call = {
      version,
      settings: mergeSettings(this.#redlock.settings, given),
      resources: this.#names,
      isRelease: true,
    }
    const { clients } = this.#session
    const lease = this.#lease
    this.expiration = 0
    const released = await lease?.release().catch((error: unknown) => {
      throw this.#session.translate(call, error, lease)
    })
    if (released?.result === 'unknown') {
      const cause = new Error('too few servers confirmed the release. The lock will expire')
      const votesAgainst = clients.map(() => cause)
      throw this.#session.failure(call, statsOf(clients, votesAgainst), cause)
    }
    const isDone = released !== undefined && released.result !== 'already_expired'
    const stats = isDone ? statsOf(clients) : await this.#updateStored()
    if (stats.votesFor.size >= stats.quorumSize) return { attempts: attemptsOf(1, stats) }
    const message = 'cannot release the lock: it has expired, or too few servers confirmed it'
    throw this.#session.failure(call, stats, new Error(message))
  }

  /** @internal */
  async extendWith(duration: number, given: Partial<Settings> | undefined): Promise<this> {
    const ttlMs = numberOf('duration', duration)
    const settings = mergeSettings(this.#redlock.settings, given)
    const call = { version: this.#version, settings, resources: this.#names }
    if (this.expiration < Date.now()) {
      const message =
        call.version === 5
          ? 'Cannot extend an already-expired lock.'
          : `Cannot extend lock on resource "${this.#names.join()}" because the lock has already expired.`
      throw failureOf(call.version, message, 0, statsOf(this.#session.clients))
    }
    const lease = this.#lease
    const loss = lease && (await this.#extendLease(call, lease, ttlMs))
    if (lease !== undefined && loss === undefined) return this
    if (!Number.isSafeInteger(ttlMs) || ttlMs <= 0) {
      throw invalid('duration', 'must be a positive integer')
    }
    const expiration = Date.now() + ttlMs - Math.round(ttlMs * DRIFT_FACTOR) - DRIFT_MS
    const stats = await this.#updateStored(ttlMs)
    if (stats.votesFor.size < stats.quorumSize || expiration <= Date.now()) {
      if (call.version === 4) await this.#releaseRemainder()
      const message = 'cannot extend the lock: it was lost, or too few servers confirmed it'
      throw this.#session.failure(call, stats, loss ?? new Error(message))
    }
    this.expiration = expiration
    return this
  }

  /** Extends the lock through the engine, with retries while there is no quorum. Returns the error if it is lost. */
  async #extendLease(call: Call, lease: Lease, ttlMs: number): Promise<Error | undefined> {
    const { retryDelay } = call.settings
    const deadline = performance.now() + waitOf(call.settings)
    const outage = this.#session.outage()
    for (;;) {
      try {
        await lease.engine.run(() => lease.guard.extend({ ttlMs }))
        this.expiration = lease.expireAfter(ttlMs)
        return undefined
      } catch (error) {
        // A guard also stops holding at its expiration, which another process may have extended since.
        const hasEnded = error instanceof LeaseLostError || !lease.guard.isHeld
        if (hasEnded) return error as Error
        const canRetry = performance.now() + retryDelay <= deadline
        if (!(error instanceof QuorumUnavailableError && canRetry)) {
          if (await outage.waitToRetry(error)) continue
          throw this.#session.translate(call, error, lease)
        }
      }
      await delay(Math.max(retryDelay, 1))
    }
  }

  /** Releases the keys that a lost lock still has, as redlock 4 does after a failed extension. */
  async #releaseRemainder(): Promise<void> {
    // The application has not released the lock, and may rely on its expiration. A break preserves that time.
    const guard = this.#lease?.guard
    if (guard?.loss === 'broken' || guard?.loss === 'hold_limit') return
    // `release` rejects only for a guard that was handed over, whose keys belong to its ticket.
    await this.#lease?.release().catch(() => undefined)
    await this.#updateStored()
  }

  /** Extends or releases a lock that no engine of this process holds. */
  async #updateStored(duration?: number): Promise<ExecutionStats> {
    const { clients } = this.#session
    const keys = this.#session.keysOf(this.#names)
    const isLost = this.#lease !== undefined
    if (keys !== undefined && canEvaluate(clients)) {
      return updateStored(clients, { keys, value: this.#value, isLost }, duration)
    }
    if (isLost) {
      const votesAgainst = clients.map(() => new ResourceLockedError('the lock is no longer held'))
      return statsOf(clients, votesAgainst)
    }
    throw invalid(
      'redlock',
      'restoring a lock with new Lock() needs Redis clients instead of URLs. It also does not work if ' +
        'both quorlock.keyPrefix and a key prefix on the clients are set. ' +
        'Alternatively, pass the lock on as a ticket with guard.detach() and client.adopt()',
    )
  }
}
