/** Handles subclasses that override a `@Locked()` or `@Scheduled()` method. An override does not inherit the decorator. */
import 'reflect-metadata'

import { Inject, Injectable, type OnModuleInit } from '@nestjs/common'
import { ModulesContainer } from '@nestjs/core'

import { ConfigError } from '../errors.js'
import type { Guard } from '../guard.js'
import { bindMembers, identify } from '../identity.js'
import type { Mode } from '../reports.js'
import { isAwaitedBy, type MethodCall, type Holder } from './current-guard.js'
import { scheduledMethodsOf } from './scheduled-methods.js'

/** The names of the `@Locked()` methods that each prototype declares. */
const lockedMethods = new WeakMap<object, Set<string | symbol>>()

type Decorator = 'Locked' | 'Scheduled'

/** The keys that identify a decorated method and its wrappers. An override has neither key. */
const MARKS = { Locked: Symbol('quorlock.locked'), Scheduled: Symbol('quorlock.scheduled') }

/** Marks a method twice, because libraries copy metadata to their wrappers, and a proxy forwards only properties. */
function mark(prototype: object, property: string | symbol, decorator: Decorator): void {
  const method: unknown = Object.getOwnPropertyDescriptor(prototype, property)?.value
  if (typeof method !== 'function') return
  Reflect.defineMetadata(MARKS[decorator], true, method)
  Reflect.set(method, MARKS[decorator], true)
}

/** Records that `prototype[property]` has `@Locked()`. */
export function registerLocked(prototype: object, property: string | symbol): void {
  lockedMethods.set(prototype, (lockedMethods.get(prototype) ?? new Set()).add(property))
  mark(prototype, property, 'Locked')
}

/**
 * Returns another guard for the caller's lock if a locked override awaits `super.method()` and already holds all
 * `names`. Returns `undefined` for any other call.
 */
export async function reenterOverride(
  holders: readonly Holder[],
  call: MethodCall,
  names: readonly string[],
  mode: Mode | undefined,
): Promise<Guard | undefined> {
  const override = holders.findLast(({ methodCall, guard }) => {
    if (methodCall?.property !== call.property || !hasSameObject(methodCall, call)) return false
    const isStrongEnough = guard.mode === 'write' || guard.mode === (mode ?? null)
    return isStrongEnough && names.every((name) => guard.resources.includes(name))
  })
  // If the same method is already running, this call is recursive.
  const isRecursive = holders.some(({ methodCall }) => methodCall?.method === call.method)
  if (override === undefined || isRecursive) return undefined
  await new Promise(setImmediate)
  return isAwaitedBy([override]) ? override.guard.share() : undefined
}

function hasSameObject({ self: one }: MethodCall, { self: other }: MethodCall): boolean {
  // A locked method has already rejected a call without an object.
  return one === other || identify(one as object) === identify(other as object)
}

/** Fails the startup if a provider or controller replaces a locked method with code that has no lock. */
@Injectable()
export class OverrideCheck implements OnModuleInit {
  readonly #modules: ModulesContainer

  constructor(@Inject(ModulesContainer) modules: ModulesContainer) {
    this.#modules = modules
    bindMembers(this, OverrideCheck)
    // All decorators have run, and libraries have not yet wrapped methods in their `onModuleInit`.
    for (const prototype of [...this.#chains()].flat())
      for (const method of decoratedMethods(prototype)) mark(prototype, ...method)
  }

  onModuleInit(): void {
    for (const chain of this.#chains()) rejectOverrides(chain)
  }

  /** Yields each provider and controller, followed by its prototypes. */
  *#chains(): Iterable<object[]> {
    for (const { providers, controllers, injectables } of this.#modules.values()) {
      for (const wrappers of [providers, controllers, injectables]) {
        for (const { instance } of wrappers.values()) {
          const chain: object[] = []
          let link = instance
          for (; typeof link === 'object' && link; link = Object.getPrototypeOf(link))
            chain.push(link)
          yield chain
        }
      }
    }
  }
}

/** Throws if an object of `chain` overrides a decorated method of a later one. */
function rejectOverrides(chain: readonly object[]): void {
  // The nearest decorator of each method decides, but a lock cannot replace a schedule.
  const nearest = new Map<string | symbol, string>()
  for (const [index, prototype] of chain.entries()) {
    for (const [property, decorator] of decoratedMethods(prototype)) {
      if ([decorator, 'Scheduled'].includes(nearest.get(property) ?? '')) continue
      nearest.set(property, decorator)
      const owner = chain.slice(0, index).find((link) => overrides(link, property, decorator))
      if (owner === undefined) continue
      const name = String(property)
      const advice =
        decorator === 'Locked'
          ? `Declare it as a method with @Locked(). It can then await super.${name}().`
          : 'Repeat the timer decorator and @Scheduled() on a method. ' +
            `Instead of calling super.${name}(), move the shared code into a method without decorators.`
      throw new ConfigError(
        `${owner.constructor.name}.${name} overrides the @${decorator}() method of ${prototype.constructor.name}, ` +
          `so its own code would run without that lock. ${advice}` +
          (owner === chain[0]
            ? ' If it only wraps the method, give that function another name.'
            : ''),
        { field: decorator.toLowerCase() },
      )
    }
  }
}

/** Yields each method of `prototype` that has a lock, with the name of its decorator. */
function* decoratedMethods(prototype: object): Iterable<[string | symbol, Decorator]> {
  for (const { property } of scheduledMethodsOf(Object.create(prototype) as object))
    if (Object.hasOwn(prototype, property)) yield [property, 'Scheduled']
  for (const property of lockedMethods.get(prototype) ?? []) yield [property, 'Locked']
}

/** Returns true if `object` has a method or class field `property`. A wrapper, a bound method or a mock is neither. */
function overrides(object: object, property: string | symbol, decorator: Decorator): boolean {
  const descriptor = Object.getOwnPropertyDescriptor(object, property)
  if (descriptor === undefined) return false
  const isClass = Object.hasOwn(object, 'constructor')
  const value: unknown = descriptor.value
  // Libraries that bind methods define an accessor on the instance.
  if (typeof value !== 'function') return isClass || 'value' in descriptor
  const isMock = Reflect.get(value, 'mock') !== undefined || 'isSinonProxy' in value
  if (isMock || MARKS[decorator] in value || Reflect.hasMetadata(MARKS[decorator], value))
    return false
  // A class field has the name of its property. For targets before ES2022, TypeScript assigns an anonymous function,
  // which differs from a generic wrapper only if it declares parameters.
  return isClass || value.name === property || (value.name === '' && value.length > 0)
}
