/**
 * Connects one `Redlock` object to the engine (a shared Quorlock client, see `engines.ts`) for its servers.
 *
 * The session tracks the object's own calls and locks, so that `quit()` does not affect other objects that share the
 * engine. It also converts Quorlock's errors into redlock's.
 */

import { setMaxListeners, type EventEmitter } from 'node:events'

import { SharedMap } from '../copies.js'
import { waitUntilFreed } from '../loss-signal.js'
import type { ClientOptions } from '../options.js'
import { ClientClosedError, invalid, QuorlockError } from '../errors.js'
import { optionsOf } from '../redis-clients/address.js'
import { waitOf, type Settings } from './arguments.js'
import { libraryOf, type RedisClient } from './clients.js'
import { refreshDatabase, canReadLock } from './database.js'
import { engineFor, type Engine } from './engines.js'
import {
  failureOf,
  voteAgainstOf,
  ResourceLockedError,
  statsOf,
  type ExecutionError,
  type ExecutionStats,
  type Version,
} from './errors.js'
import { Lease } from './lease.js'
import { checkCredentials } from './node-redis.js'
import { nodesOf } from './nodes.js'
import { Outage } from './outage.js'

/** The details of a call that determine the shape of its error. */
export interface Call {
  readonly version: Version
  readonly settings: Settings
  readonly resources: readonly string[]
  /** True for a release, whose error has no `attempts` in redlock 4. */
  readonly isRelease?: boolean
}

/** The session of each `Redlock`. */
export const sessions = new SharedMap<object, Session>('session')

/** One `Redlock`'s share of an engine: its pending acquisitions and its locks. */
export class Session {
  readonly #emitter: EventEmitter
  readonly #overrides: ClientOptions | undefined
  readonly #leases = new Set<Lease>()
  readonly #pending = new Set<Promise<unknown>>()
  readonly #closing = new AbortController()
  /** Engines that this session has used. There are several if a client has selected another database. */
  readonly #engines = new Set<Engine>()
  #engine: Engine | undefined
  /** The clients' key prefix. */
  #keyPrefix = ''

  /** Validates the configuration and starts to connect. */
  constructor(
    emitter: EventEmitter,
    readonly clients: readonly RedisClient[],
    overrides: ClientOptions | undefined,
  ) {
    this.#emitter = emitter
    this.#overrides = overrides
    setMaxListeners(0, this.#closing.signal)
    this.#connect()
  }

  /** Acquires the lock on the call's resources for `ttlMs`. */
  async acquire(call: Call, ttlMs: number, renew: boolean): Promise<Lease> {
    const acquisition = this.#acquire(call, ttlMs, renew, this.outage())
    this.#pending.add(acquisition)
    try {
      return await acquisition
    } finally {
      this.#pending.delete(acquisition)
    }
  }

  /** Returns the state with which one call waits through a server restart. */
  outage(): Outage {
    return new Outage(this.clients, this.#closing.signal)
  }

  /** Returns the lease with this value and these resources, if this session's engine holds it. */
  leaseOf(resources: readonly string[], value: string): Lease | undefined {
    const lease = this.#engine?.leases.get(value)
    if (lease?.names.length !== resources.length) return undefined
    const { names } = lease
    return resources.every((name) => names.includes(this.#keyPrefix + name)) ? lease : undefined
  }

  /** Returns the keys to pass to the application's clients, or `undefined` if they cannot address the lock. */
  keysOf(resources: readonly string[]): string[] | undefined {
    const { keyPrefix: outer = '' } = this.#overrides ?? {}
    // The engine's prefix precedes the clients' prefix, and a client cannot put anything before its own.
    if (outer !== '' && this.#keyPrefix !== '') return undefined
    return resources.map((name) => outer + name)
  }

  /**
   * Emits an event for each server that voted against, and returns the error for a call that reached no quorum. The
   * error has redlock's message, which programs match. `cause` has the details.
   */
  failure(call: Call, stats: ExecutionStats, cause: Error): ExecutionError {
    for (const vote of stats.votesAgainst.values()) {
      if (this.#emitter.listenerCount('error') > 0) this.#emitter.emit('error', vote)
      // redlock 4 reports failing servers, and not locks that are held.
      if (!(vote instanceof ResourceLockedError)) this.#emitter.emit('clientError', vote)
    }
    const count = Math.floor(Math.max(call.settings.retryCount, 0)) + 1
    const hasCount = call.version === 5 || call.isRelease !== true
    return failureOf(
      call.version,
      noQuorumMessage(call),
      hasCount ? count : undefined,
      stats,
      cause,
    )
  }

  /** Converts an error of `engine` into the error that redlock throws. Other errors are returned unchanged. */
  translate(
    call: Call,
    error: unknown,
    { engine, nodes }: Pick<Lease, 'engine' | 'nodes'>,
  ): unknown {
    if (!(error instanceof QuorlockError)) return error
    if (error.field?.endsWith('.ttl_ms') === true) {
      return invalid('duration', error.message.replace(/^.*ttlMs(?::| \([^)]*\)) /, ''))
    }
    if (error.field !== null) return error
    const outcomes = nodes.urls.map((url) => error.outcomes[engine.urls.indexOf(url)])
    const votesAgainst = outcomes.map((outcome) => voteAgainstOf(outcome, error))
    return this.failure(call, statsOf(this.clients, votesAgainst), error)
  }

  /** Cancels this session's calls, and aborts the signals of `using`. Closes its engines once nothing uses them. */
  async close(): Promise<void> {
    const reason = new ClientClosedError('quit() was called on this Redlock', {
      code: 'QUORLOCK_CLOSED',
    })
    this.#closing.abort(reason)
    await Promise.allSettled(this.#pending)
    for (const lease of this.#leases) lease.interrupt(reason)
    const running = [...this.#leases].map(({ guard }) => waitUntilFreed(guard))
    // Not awaited, because a routine may be the caller.
    if (running.length > 0)
      Promise.all(running)
        .then(() => this.#closeIdleEngines())
        .catch(() => undefined)
    await this.#closeIdleEngines()
  }

  async #closeIdleEngines(): Promise<void> {
    await Promise.all([...this.#engines].filter(({ isIdle }) => isIdle).map((one) => one.close()))
  }

  /** Reads the clients' settings again, because the application may have called `select()` since the last time. */
  #connect(): Pick<Lease, 'engine' | 'nodes'> {
    const nodes = nodesOf(this.clients, this.#overrides)
    const engine = engineFor(nodes, this.#engine)
    for (const used of this.#engines) if (used.isClosed) this.#engines.delete(used)
    this.#engines.add(engine)
    this.#engine = engine
    this.#keyPrefix = nodes.keyPrefix
    return { engine, nodes }
  }

  async #acquire(call: Call, ttlMs: number, renew: boolean, outage: Outage): Promise<Lease> {
    const hasNodeRedis = this.clients.some((client) => libraryOf(client) === 'node-redis')
    const unverified = hasNodeRedis ? await this.#refreshDatabases() : []
    const { signal } = this.#closing
    this.#checkOpen(call)
    const { engine, nodes } = this.#connect()
    const names = call.resources.map((name) => nodes.keyPrefix + name)
    const [first = ''] = names
    let lease: Lease
    try {
      lease = await engine.run(async () => {
        const lock = names.length === 1 ? engine.client.mutex(first) : engine.client.multi(names)
        const guard = await lock.acquire({ ttlMs, waitMs: waitOf(call.settings), renew, signal })
        return new Lease(engine, nodes, names, guard, this.#leases, renew)
      })
    } catch (error) {
      this.#checkOpen(call)
      if (error instanceof ClientClosedError) {
        // The application closed `lock.guard.client`, which must not disable the other sessions.
        await engine.close()
      } else if (!(await outage.waitToRetry(error))) {
        this.#checkOpen(call)
        throw this.translate(call, error, { engine, nodes })
      }
      return this.#acquire(call, ttlMs, renew, outage)
    }
    if (unverified.length > 0) await this.#verifyDatabases(lease, unverified)
    // The caller does not get the lock after `quit()`, so the lock must not stay.
    if (this.#closing.signal.aborted) await lease.release()
    this.#checkOpen(call)
    return lease
  }

  #checkOpen({ version }: Call): void {
    const reason = this.#closing.signal.reason as Error | undefined
    if (reason === undefined) return
    const votesAgainst = this.clients.map(() => reason)
    throw failureOf(version, reason.message, 1, statsOf(this.clients, votesAgainst), reason)
  }

  /** Queries the databases of the node-redis clients. Returns the clients whose database is unknown. */
  async #refreshDatabases(): Promise<RedisClient[]> {
    const known = await Promise.all(
      this.clients.map(async (client, index) => {
        if (libraryOf(client) !== 'node-redis') return true
        await checkCredentials(`clients[${index}]`, optionsOf(client))
        return refreshDatabase(optionsOf(client))
      }),
    )
    return this.clients.filter((_, index) => known[index] === false)
  }

  /** Releases the lock and throws, unless a quorum of the clients uses the databases that the lock is in. */
  async #verifyDatabases(lease: Lease, unverified: readonly RedisClient[]): Promise<void> {
    const { nodes, names, value } = lease
    const key = (nodes.options.keyPrefix ?? '') + (names[0] ?? '')
    const canRead = await Promise.all(
      unverified.map((one) => canReadLock(optionsOf(one), key, value)),
    )
    const unconfirmed = unverified.filter((_, index) => canRead[index] === false)
    if (this.clients.length - unconfirmed.length > this.clients.length / 2) return
    await lease.release()
    throw invalid(
      `clients[${this.clients.findIndex((client) => unconfirmed.includes(client))}]`,
      'cannot determine the selected database: CLIENT INFO failed, and the client cannot read the lock. ' +
        'Check its connection, and set the database option instead of calling select()',
    )
  }
}

/** Returns the message with which redlock reports that `call` reached no quorum. */
function noQuorumMessage({ version, settings, resources, isRelease }: Call): string {
  if (version === 5) return 'The operation was unable to achieve a quorum during its retry window.'
  return isRelease === true
    ? `Unable to fully release the lock on resource "${resources.join()}".`
    : `Exceeded ${settings.retryCount} attempts to lock the resource "${resources.join()}".`
}
