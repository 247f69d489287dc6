/**
 * Shares one engine (a Quorlock client and its connections) between all `Redlock` objects with the same servers and
 * options.
 *
 * Applications often create a `Redlock` per request and never call `quit()`, so idle engines are held weakly and
 * limited in number.
 */
import { Client } from '../client.js'
import type { ClientOptions } from '../options.js'
import type { Lease } from './lease.js'
import type { Nodes } from './nodes.js'

/** The maximum number of idle engines that stay open. A closed engine is reopened by the next call that needs it. */
const IDLE_MAX = 16
/** How long an engine is protected from garbage collection after its last use. */
const LINGER_MS = 30_000

/** Open engines by configuration, least recently used first. A collected engine closes its connections. */
const pool = new Map<string, WeakRef<Engine>>()
/** A guard references its client, so this keeps an engine in the pool while any of its guards is reachable. */
const engineOfClient = new WeakMap<Client, Engine>()

/** A Quorlock client, and the calls and locks that keep it open. */
export class Engine {
  readonly client: Client
  /** The locks that were acquired and have not ended, by value. */
  readonly leases = new Map<string, Lease>()
  #calls = 0
  #isClosed = false
  readonly #linger = setTimeout(() => this, LINGER_MS).unref()

  constructor(
    readonly key: string,
    readonly urls: readonly string[],
    options: ClientOptions,
  ) {
    this.client = new Client(urls, options)
    engineOfClient.set(this.client, this)
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  get isIdle(): boolean {
    if (this.#calls > 0) return false
    for (const lease of this.leases.values()) if (lease.guard.msToDeadline > 0) return false
    return true
  }

  /** Runs `call`. The engine is not idle until `call` settles. */
  async run<T>(call: () => Promise<T>): Promise<T> {
    this.#calls++
    try {
      return await call()
    } finally {
      if (--this.#calls === 0 && !this.#isClosed) this.#linger.refresh()
    }
  }

  /** Removes the engine from the pool and closes its connections. */
  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    clearTimeout(this.#linger)
    if (pool.get(this.key)?.deref() === this) pool.delete(this.key)
    await this.client.close()
  }
}

/** Returns an open engine for `nodes`. `previous` is the caller's last engine. */
export function engineFor({ urls, options }: Nodes, previous: Engine | undefined): Engine {
  const sorted = urls.toSorted()
  const key = keyOf(sorted, options)
  if (isCloudflareWorker()) {
    return previous?.key === key && !previous.isClosed ? previous : new Engine(key, urls, options)
  }
  let engine = pool.get(key)?.deref()
  if (engine === undefined) {
    engine = new Engine(key, urls, options)
    closeSurplus()
  }
  pool.delete(key)
  pool.set(key, new WeakRef(engine))
  return engine
}

/**
 * Returns true in a Cloudflare Worker. There, a connection belongs to the request that opened it and cannot be shared.
 */
function isCloudflareWorker(): boolean {
  const { navigator } = globalThis as { navigator?: { userAgent?: string } }
  return navigator?.userAgent === 'Cloudflare-Workers'
}

/** Closes the least recently used idle engines, to make room for one more. */
function closeSurplus(): void {
  const idle: Engine[] = []
  for (const [key, reference] of pool) {
    const engine = reference.deref()
    if (engine === undefined) pool.delete(key)
    else if (engine.isIdle) idle.push(engine)
  }
  for (const engine of idle.slice(0, 1 - IDLE_MAX)) engine.close().catch(() => undefined)
}

const functionIds = new WeakMap<object, number>()
let lastFunctionId = 0

/** Returns a string that is equal for equal configurations. Functions are compared by identity. */
function keyOf(urls: readonly string[], options: ClientOptions): string {
  const entries = Object.entries(options).filter(([, value]) => value !== undefined)
  const described = entries.map(([name, value]: [string, unknown]) => {
    if (typeof value !== 'function') return JSON.stringify([name, typeof value, String(value)])
    if (!functionIds.has(value)) functionIds.set(value, ++lastFunctionId)
    return JSON.stringify([name, functionIds.get(value)])
  })
  return JSON.stringify(urls) + described.sort().join()
}
