/** Identifies the application's Redis clients and sends the few commands that have to go through them. */
import { optionsOf, type Options } from '../redis-clients/address.js'

/** An ioredis client (also a `Cluster`), a node-redis client, or the URL of a node. */
export type RedisClient = string | object

/** @internal */
export type Library = 'url' | 'ioredis' | 'ioredis-cluster' | 'node-redis' | 'node-redis-3'

/** @internal Returns `undefined` for an object that does not expose its connection settings. */
export function libraryOf(client: RedisClient): Library | undefined {
  if (typeof client === 'string') return 'url'
  const object = optionsOf(client)
  const options = optionsOf(object.options)
  if (object.startupNodes !== undefined) return 'ioredis-cluster'
  if ('isOpen' in object) {
    // Clusters, pools and Sentinel clients of node-redis have no `options`.
    return 'options' in object ? 'node-redis' : undefined
  }
  if (object.options === undefined) return undefined
  if ('connection_options' in object) return 'node-redis-3'
  if ('condition' in object || 'status' in object) return 'ioredis'
  // Wrappers that copy only the options.
  if ('socket' in options || 'database' in options) return 'node-redis'
  return 'prefix' in options ? 'node-redis-3' : 'ioredis'
}

/** @internal Returns true if the client is connected. */
export function isReady(client: RedisClient): boolean {
  const { status, isReady, ready } = optionsOf(client)
  return status === 'ready' || isReady === true || ready === true
}

/** @internal Sends a command through a client of node-redis 4 or later. No key prefix is applied. */
export async function send(client: Options, command: string[]): Promise<unknown> {
  const target = optionsOf(client.options).legacyMode === true ? client.v4 : client
  return (target as { sendCommand(command: string[]): Promise<unknown> }).sendCommand(command)
}

/** @internal Runs a script through the client, with the client's key prefix in front of `keys`. */
export async function evaluate(
  client: RedisClient,
  script: string,
  keys: readonly string[],
  values: readonly string[],
): Promise<unknown> {
  const object = optionsOf(client)
  const count = String(keys.length)
  if (libraryOf(client) === 'node-redis') {
    const { keyPrefix = '' } = optionsOf(object.options) as { keyPrefix?: string | Buffer | null }
    const prefixed = keys.map((key) => (keyPrefix ?? '').toString() + key)
    return send(object, ['EVAL', script, count, ...prefixed, ...values])
  }
  const target = client as { eval(...values: unknown[]): unknown }
  return new Promise((resolve, reject) => {
    target.eval(script, count, ...keys, ...values, (error: Error | null, reply: unknown) => {
      if (error) reject(error)
      else resolve(reply)
    })
  })
}

/** @internal Sends `PING` through the client. Rejects for a URL. */
export async function ping(client: RedisClient): Promise<unknown> {
  if (libraryOf(client) === 'node-redis') return send(optionsOf(client), ['PING'])
  const target = client as { ping(done: (error: Error | null) => void): unknown }
  return new Promise((resolve, reject) => {
    target.ping((error) => {
      if (error) reject(error)
      else resolve(undefined)
    })
  })
}

/** @internal Settles like `reply`, or rejects after `limitMs`. */
export async function withTimeout<T>(limitMs: number, reply: Promise<T>): Promise<T> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => {
      reject(new Error(`the Redis client did not respond within ${limitMs} ms`))
    }, limitMs)
  })
  try {
    return await Promise.race([reply, timeout])
  } finally {
    clearTimeout(timer)
  }
}
