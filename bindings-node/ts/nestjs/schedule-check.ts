/** Validates every `@Scheduled()` method of an application at startup, before any timer starts. */

import { Inject, Injectable, type OnModuleInit } from '@nestjs/common'
import { ModulesContainer } from '@nestjs/core'

import type { Client } from '../client.js'
import { invalid } from '../errors.js'
import type { Schedule } from '../schedule.js'

/** A `@Scheduled()` method. */
interface ScheduledMethod {
  readonly property: string | symbol
  /** Returns the client that the method uses on the object `self`. */
  readonly clientOf: (self: object) => Client
  /** Returns the method's schedule on the object `self`. Throws if an option is invalid. */
  readonly scheduleOf: (self: object) => Schedule
}

/** The `@Scheduled()` methods that each prototype declares. */
const scheduledMethods = new WeakMap<object, readonly ScheduledMethod[]>()

/** Registers a `@Scheduled()` method of `prototype` with {@link ScheduleCheck}. */
export function checkAtStartup(prototype: object, method: ScheduledMethod): void {
  scheduledMethods.set(prototype, [...(scheduledMethods.get(prototype) ?? []), method])
}

/** Yields the `@Scheduled()` methods that `instance` declares or inherits, except those that a subclass overrides. */
function* scheduledMethodsOf(instance: object): Iterable<ScheduledMethod> {
  const overridden = new Set<string | symbol>()
  let link = Object.getPrototypeOf(instance) as object | null
  for (; link !== null; link = Object.getPrototypeOf(link) as object | null) {
    yield* (scheduledMethods.get(link) ?? []).filter(({ property }) => !overridden.has(property))
    for (const property of Reflect.ownKeys(link)) overridden.add(property)
  }
}

/** The method of one provider or controller that uses a key. */
interface KeyUser {
  readonly instance: object
  readonly property: string | symbol
}

/** Returns the class and method name, for messages. */
function labelOf({ instance, property }: KeyUser): string {
  return `${instance.constructor.name}.${String(property)}`
}

/** Fails the application's startup if a `@Scheduled()` method has invalid options, or shares its key with another. */
@Injectable()
export class ScheduleCheck implements OnModuleInit {
  readonly #modules: ModulesContainer

  constructor(@Inject(ModulesContainer) modules: ModulesContainer) {
    this.#modules = modules
  }

  onModuleInit(): void {
    const usersByClient = new Map<Client, Map<string, KeyUser>>()
    for (const instance of this.#instances()) {
      for (const { property, clientOf, scheduleOf } of scheduledMethodsOf(instance)) {
        const { name } = scheduleOf(instance)
        const client = clientOf(instance)
        const users = usersByClient.get(client) ?? new Map<string, KeyUser>()
        const user = { instance, property }
        const other = users.get(name) ?? user
        usersByClient.set(client, users.set(name, user))
        // `useExisting` lists one instance under several tokens.
        if (other.instance === instance && other.property === property) continue
        throw invalid(
          'scheduled.key',
          `"${name}" is the key of both ${labelOf(other)} and ${labelOf(user)}, so only one of the two would run ` +
            'each firing. Give each method a different key, and list each provider in only one module.',
        )
      }
    }
  }

  /** Yields the singleton providers and controllers. Nest starts no timers for the others. */
  *#instances(): Iterable<object> {
    for (const { providers, controllers } of this.#modules.values()) {
      for (const wrapper of [...providers.values(), ...controllers.values()]) {
        const instance: unknown = wrapper.instance
        const isSingleton = wrapper.isDependencyTreeStatic() && !wrapper.isTransient
        if (isSingleton && typeof instance === 'object' && instance !== null) yield instance
      }
    }
  }
}
