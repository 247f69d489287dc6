import 'reflect-metadata'

import { types } from 'node:util'

import { isDelivery, isRedelivered } from '../bullmq/delivery.js'
import { storable } from '../bullmq/result.js'
import type { Client } from '../client.js'
import { invalid } from '../errors.js'
import type { Guard } from '../guard.js'
import * as input from '../input.js'
import { ACQUIRE_OPTIONS, callOf, hold, type AcquireOptions, type Lock } from '../lock.js'
import { madeName } from '../names.js'
import type { Mode } from '../reports.js'
import { Holder, holdersOf } from './current-guard.js'
import { checkMethod, injectedClient } from './injected.js'
import { afterHolders, unlessHeldBy } from './nested.js'
import { registerLocked, reenterOverride } from './overrides.js'
import { shutdownOf } from './running.js'
import { InjectQuorlock } from './tokens.js'

/** A resource's name, or the names of several, made of a method's arguments. */
export type LockKey<Args extends readonly unknown[]> =
  string | readonly string[] | ((...args: Args) => string | readonly string[])

/** Options of {@link Locked}. */
export interface LockedOptions<Args extends readonly unknown[]> extends Omit<
  AcquireOptions,
  'signal'
> {
  /**
   * The resource: text in which `{0}` is the first argument and `{1.order.id}` a property of the second; no
   * other braces, and what they name must be there. Or a function of the arguments; text in which an id is missing, as in
   * `payment:undefined`, is refused, as it would be one lock for everybody. An array of them is held as one lock, as
   * `client.multi` does.
   */
  readonly key: LockKey<Args>
  /** So many calls at a time, over all processes: the limit of a semaphore instead of a mutex. */
  readonly limit?: number | undefined
  /** The older name of `limit`. */
  readonly permits?: number | undefined
  /** Readers beside each other, a writer alone: how to hold a read/write lock instead of a mutex. */
  readonly mode?: Mode | undefined
  /** Which client: the one without a name by default. */
  readonly client?: string | undefined
  /**
   * What to do where somebody else has the lock: wait for it, or do not run the method at all and
   * resolve with `undefined`. `wait` by default. `skip` keeps runs apart and does not make them one: who comes
   * right after the other has ended runs again. What is to be done once is for {@link Client.once}.
   *
   * A method that calls itself is skipped inside of itself. Where another method has the lock and waits for this one,
   * it would be skipped each time, so the call is refused.
   *
   * A call with a stalled BullMQ job as an argument waits instead of being skipped, because the holder may be the
   * job's crashed worker.
   */
  readonly whenHeld?: 'wait' | 'skip' | undefined
  /**
   * Whether the method's result is inspected for unfinished work, such as a stream. If `false`, the lock is released when
   * the method returns, unless it called `currentGuard().keepUntil`. Invalid for a generator method. Default: `true`.
   */
  readonly inspectResult?: boolean | undefined
}

/** How long a stalled job waits for its lock instead of being skipped: 24 h. */
const STALLED_WAIT_MS = 86_400_000

/** `{0}` or `{1.order.id}`. */
const PLACEHOLDER = /\{(\d+)((?:\.[^.{}[\]?\s]+)*)\}/g

/* The arguments and the result of a decorated method are its own business. */
/* eslint-disable @typescript-eslint/no-explicit-any */
/** A method that can be locked: one that returns a promise. It may have more arguments than its key needs. */
type Method<Args extends readonly any[]> = (
  ...args: [...Args, ...any[]]
) => Promise<any> | AsyncGenerator<any>

/** What decorates a {@link Method}. */
type MethodOnly<Args extends readonly any[]> = <M extends Method<Args>>(
  target: object,
  property: string | symbol,
  descriptor: TypedPropertyDescriptor<M>,
) => void
/* eslint-enable @typescript-eslint/no-explicit-any */

/**
 * Runs the method under a lock of a client that Nest injects, and gives the lock back whatever comes
 * of it. What the method returns or throws is passed on as it is; where the lock was lost before the
 * method ended, the call rejects with LeaseLostError. {@link currentGuard} gives the guard.
 *
 * An `async *method()` holds the lock from its first read until it finishes. If a method returns unfinished work, such as
 * an Observable, a new stream or a `StreamableFile`, the lock is held until that work finishes.
 *
 * An override does not inherit the decorator. An override with its own `@Locked()` can await `super.method()`.
 *
 * ```ts
 * @Locked({ key: 'payment:{0.id}', ttlMs: 20_000 })
 * async charge(order: Order): Promise<Receipt> {
 *   const { fencingToken, signal } = currentGuard()
 *   …
 * }
 * ```
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export function Locked<Args extends readonly any[]>(
  options: LockedOptions<Args> | string,
): MethodOnly<Args> {
  const given = checked(typeof options === 'string' ? { key: options } : options)
  const { key, client, whenHeld, limit, mode, inspectResult, ...acquire } = given
  const kind = limit !== undefined ? 'semaphore' : mode !== undefined ? 'rwlock' : 'mutex'
  const injected = Symbol.for(`quorlock.client:${client ?? ''}`)

  return (target, property, descriptor) => {
    const method = checkMethod<Method<Args>>(target, property, descriptor)
    if (inspectResult === false && types.isGeneratorFunction(method)) {
      const reason = `the body of the generator ${String(property)}() would run without the lock`
      throw invalid('locked.inspect_result', `cannot be false: ${reason}`)
    }
    InjectQuorlock(client)(target, injected)

    const underLock = (self: object | undefined, args: [...Args]): Promise<unknown> => {
      const owner = injectedClient(self, injected, client, { target, property })
      const names = namesOf(key, args)
      const lock = lockOf(owner, names, given)
      const holders = holdersOf(owner, kind, [names].flat())
      const doer = { self, property, method }
      const take = async (): Promise<Guard | null> => {
        const inherited = await reenterOverride(holders, doer, [names].flat(), mode)
        if (inherited !== undefined) return inherited
        if (whenHeld === 'skip') {
          if (holders.length === 0 && args.some(isRedelivered)) {
            return lock.acquire({ ...acquire, waitMs: STALLED_WAIT_MS })
          }
          // A method that calls itself is left out. For any other the holder would wait in vain, each time.
          const others = holders.filter((holder) => holder.doer?.method !== method)
          return unlessHeldBy(others.length < (limit ?? 1) ? [] : others, lock, acquire)
        }
        return holders.length > 0 ? afterHolders(holders, lock, acquire) : lock.acquire(acquire)
      }
      const work = (): Promise<unknown> => method.apply(self, args) as Promise<unknown>
      const shutdown = shutdownOf(owner)
      return shutdown.run([names].flat().join(', '), async () => {
        const guard = await take()
        if (guard === null) return undefined
        const holder = new Holder(guard, doer)
        const field = `${target.constructor.name}.${String(property)}`
        const done = await hold(guard, holder.marked(work), {
          field,
          within: holder.within,
          inspectResult,
        })
        shutdown.keep(guard)
        // BullMQ stores the result of a `@Processor()` class's `process` method.
        const [job, token] = args as unknown[]
        return property === 'process' && isDelivery(job, token) ? storable(job, done) : done
      })
    }
    const locked = types.isGeneratorFunction(method)
      ? async function* (this: object | undefined, ...args: [...Args]): Items {
          const items = await underLock(this, args)
          return items === undefined ? undefined : yield* items as Items
        }
      : async function (this: object | undefined, ...args: [...Args]): Promise<unknown> {
          return underLock(this, args)
        }
    keepFace(method, locked)
    descriptor.value = locked as unknown as NonNullable<typeof descriptor.value>
    // TypeScript updates the prototype only after the last decorator has run. Until then, an outer decorator that
    // reads `target[property]` instead of `descriptor.value` would wrap the unlocked method.
    Object.defineProperty(target, property, descriptor)
    registerLocked(target, property)
  }
}

type Items = AsyncGenerator<unknown, unknown>

const LOCKED_OPTIONS: ReadonlySet<string> = new Set([
  'key',
  'limit',
  'mode',
  'client',
  'whenHeld',
  'inspectResult',
  ...ACQUIRE_OPTIONS,
])

/** `options` by their present names, refused where the method is written and not with its first call. */
function checked<Args extends readonly unknown[]>(
  options: LockedOptions<Args>,
): LockedOptions<Args> {
  const given = input.options('locked', options, LOCKED_OPTIONS) as LockedOptions<Args>
  const { key, client, whenHeld, limit, mode, inspectResult, ...acquire } = given
  input.optionalBoolean('locked.inspect_result', inspectResult)
  if (typeof key !== 'function') for (const one of [key].flat()) checkTemplate(one)
  input.optionalString('locked.client', client)
  input.optionalNumber(`locked.${input.olderNameOf(given, 'limit') ?? 'limit'}`, limit)
  if (limit !== undefined && mode !== undefined) {
    throw invalid('locked.mode', 'is of a read/write lock, which has no permits')
  }
  if (!['read', 'write', 'upgradeable', undefined].includes(mode)) {
    throw invalid('locked.mode', "must be 'read', 'write' or 'upgradeable'")
  }
  if (!['wait', 'skip', undefined].includes(whenHeld)) {
    throw invalid('locked.when_held', "must be 'wait' or 'skip'")
  }
  callOf(acquire)
  return given
}

/** Gives `wrapper` the name, the length and the metadata (routes, schedules …) of `method`. */
function keepFace(method: object, wrapper: object): void {
  for (const property of ['name', 'length']) {
    const value: unknown = Reflect.get(method, property)
    Object.defineProperty(wrapper, property, { value, configurable: true })
  }
  for (const key of Reflect.getMetadataKeys(method) as unknown[]) {
    Reflect.defineMetadata(key, Reflect.getMetadata(key, method), wrapper)
  }
}

/** The lock that the options ask for. */
function lockOf(
  client: Client,
  names: string | readonly string[],
  { limit, mode }: Pick<LockedOptions<never>, 'limit' | 'mode'>,
): Lock<AcquireOptions> {
  if (typeof names === 'string') {
    if (limit !== undefined) return client.semaphore(names, limit)
    return mode === undefined ? client.mutex(names) : client.rwlock(names)[mode]()
  }
  if (limit === undefined && mode === undefined) return client.multi(names)
  throw invalid('locked.key', 'must be one name for a semaphore or a read/write lock')
}

function namesOf<Args extends readonly unknown[]>(
  key: LockKey<Args>,
  args: Args,
): string | readonly string[] {
  if (typeof key === 'string') return filled(key, args)
  if (typeof key !== 'function') return key.map((one) => filled(one, args))
  const made = key(...args)
  if (typeof made === 'string') return madeName('locked.key', made)
  if (!Array.isArray(made)) throw invalid('locked.key', 'must be a string or an array')
  return made.map((one) => madeName('locked.key', one))
}

/** Refuses braces that would stay in the name: what was meant to be many locks would be one. */
function checkTemplate(template: unknown): void {
  const rest = input.string('locked.key', template).replace(PLACEHOLDER, '')
  const wrong = /\{[^}]*\}?|\}/.exec(rest)
  if (wrong === null) return
  const message = `${wrong[0]} is neither an argument, as {0}, nor a property of one, as {0.order.id}`
  throw invalid('locked.key', `${message}; use a function for anything else`)
}

/** `template` with the arguments in their places. */
function filled(template: string, args: readonly unknown[]): string {
  return template.replace(PLACEHOLDER, (placeholder, index: string, path: string) => {
    let value: unknown = args[Number(index)]
    for (const property of path.split('.').slice(1)) {
      value = (value as Record<string, unknown> | null | undefined)?.[property]
    }
    const isNumber =
      typeof value === 'bigint' || (typeof value === 'number' && !Number.isNaN(value))
    if (isNumber || (typeof value === 'string' && value !== '')) return String(value)
    // "undefined" in a name would be one lock for everybody.
    throw invalid('locked.key', `${placeholder} is neither text with something in it nor a number`)
  })
}
