/** Handles subclasses that override a `@Locked()` method. An override does not inherit the decorator. */
import { Inject, Injectable, type OnModuleInit } from '@nestjs/common'
import { ModulesContainer } from '@nestjs/core'

import type { Guard } from '../guard.js'
import { bindMembers, identify } from '../identity.js'
import type { Mode } from '../reports.js'
import { isAwaitedBy, type MethodCall, type Holder } from './current-guard.js'

/** The names of the `@Locked()` methods that each prototype declares. */
const lockedMethods = new WeakMap<object, Set<string | symbol>>()

/** Records that `prototype[property]` has `@Locked()`. */
export function registerLocked(prototype: object, property: string | symbol): void {
  lockedMethods.set(prototype, (lockedMethods.get(prototype) ?? new Set()).add(property))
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
  return isAwaitedBy([override]) ? override.guard.reenter() : undefined
}

function hasSameObject({ self: one }: MethodCall, { self: other }: MethodCall): boolean {
  // A locked method has already rejected a call without an object.
  return one === other || identify(one as object) === identify(other as object)
}

/** Emits a warning at startup for each `@Locked()` method that a provider or controller overrides without a lock. */
@Injectable()
export class OverrideCheck implements OnModuleInit {
  readonly #modules: ModulesContainer

  constructor(@Inject(ModulesContainer) modules: ModulesContainer) {
    this.#modules = modules
    bindMembers(this, OverrideCheck)
  }

  onModuleInit(): void {
    const messages = new Set<string>()
    for (const { providers, controllers, injectables } of this.#modules.values()) {
      for (const wrappers of [providers, controllers, injectables]) {
        for (const { instance } of wrappers.values()) {
          for (const message of unlockedOverrides(instance)) messages.add(message)
        }
      }
    }
    for (const message of messages) {
      process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_LOCK_BYPASSED' })
    }
  }
}

function* unlockedOverrides(instance: unknown): Iterable<string> {
  const chain: object[] = []
  for (let link = instance; typeof link === 'object' && link; link = Object.getPrototypeOf(link)) {
    chain.push(link)
  }
  for (const prototype of chain) {
    for (const property of lockedMethods.get(prototype) ?? []) {
      const owner = chain.find((link) => overrides(link, property)) ?? prototype
      if (lockedMethods.get(owner)?.has(property)) continue
      const name = String(property)
      yield (
        `${owner.constructor.name}.${name} overrides the @Locked() method of ${prototype.constructor.name}, ` +
        `so its own code runs without the lock. Declare it as a method with @Locked(); it can still call super.${name}().`
      )
    }
  }
}

/** Returns true if `object` defines `property` as anything other than the result of `this.method.bind(this)`. */
function overrides(object: object, property: string | symbol): boolean {
  const descriptor = Object.getOwnPropertyDescriptor(object, property)
  if (descriptor === undefined) return false
  const value: unknown = descriptor.value
  return typeof value !== 'function' || value.name !== `bound ${String(property)}`
}
