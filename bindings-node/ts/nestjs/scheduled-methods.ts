/** Records which methods have `@Scheduled()`, and finds them on an object or in an application. */

import type { ModulesContainer } from '@nestjs/core'

import type { Client } from '../client.js'
import { identify } from '../identity.js'
import type { AcquireCall } from '../options.js'
import type { Schedule } from '../schedule.js'

/** A `@Scheduled()` method. */
export interface ScheduledMethod {
  readonly property: string | symbol
  /** The name of the method's client, or `undefined` for the unnamed client. */
  readonly clientName: string | undefined
  /** The method's acquire options. */
  readonly terms: AcquireCall['terms']
  /** Returns the client that the method uses on the object `self`. */
  readonly clientOf: (self: object) => Client
  /** Returns the method's schedule on the object `self`. Throws if an option is invalid. */
  readonly scheduleOf: (self: object) => Schedule
}

/** The `@Scheduled()` methods that each prototype declares. */
const scheduledMethods = new WeakMap<object, readonly ScheduledMethod[]>()

/** Records that `prototype` declares `method`. */
export function registerScheduled(prototype: object, method: ScheduledMethod): void {
  scheduledMethods.set(prototype, [...(scheduledMethods.get(prototype) ?? []), method])
}

/** Yields the `@Scheduled()` methods that `instance` declares or inherits, except those that a subclass overrides. */
export function* scheduledMethodsOf(instance: object): Iterable<ScheduledMethod> {
  const overridden = new Set<string | symbol>()
  let link = Object.getPrototypeOf(instance) as object | null
  for (; link !== null; link = Object.getPrototypeOf(link) as object | null) {
    yield* (scheduledMethods.get(link) ?? []).filter(({ property }) => !overridden.has(property))
    for (const property of Reflect.ownKeys(link)) overridden.add(property)
  }
}

/** Yields the `@Scheduled()` methods of the singleton providers and controllers. Nest starts no timers for others. */
export function* scheduledMethodsIn(
  modules: ModulesContainer,
): Iterable<[instance: object, method: ScheduledMethod]> {
  // `useExisting` lists one instance under several tokens, possibly with a different proxy for each token.
  const seen = new Set<object>()
  for (const { providers, controllers } of modules.values()) {
    for (const wrapper of [...providers.values(), ...controllers.values()]) {
      const instance: unknown = wrapper.instance
      const isSingleton = wrapper.isDependencyTreeStatic() && !wrapper.isTransient
      if (!isSingleton || typeof instance !== 'object' || instance === null) continue
      const methods = [...scheduledMethodsOf(instance)]
      if (methods.length === 0 || seen.has(identify(instance))) continue
      seen.add(identify(instance))
      for (const method of methods) yield [instance, method]
    }
  }
}
