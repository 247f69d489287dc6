/** Validates every `@Scheduled()` method of an application at startup, before any timer starts. */

import { Inject, Injectable, type OnModuleInit } from '@nestjs/common'
import { ModulesContainer } from '@nestjs/core'

import { invalid } from '../errors.js'
import type { Schedule } from '../schedule.js'

/** A `@Scheduled()` method. */
interface ScheduledMethod {
  /** The class and method name, for messages. */
  readonly label: string
  /** Returns the method's schedule on the object `self`. Throws if an option is invalid. */
  readonly scheduleOf: (self: object) => Schedule
}

/** The `@Scheduled()` methods that each prototype declares. */
const scheduledMethods = new WeakMap<object, readonly ScheduledMethod[]>()

/** Registers a `@Scheduled()` method of `prototype` with {@link ScheduleCheck}. */
export function checkAtStartup(prototype: object, method: ScheduledMethod): void {
  scheduledMethods.set(prototype, [...(scheduledMethods.get(prototype) ?? []), method])
}

/** Fails the application's startup if a `@Scheduled()` method has invalid options, or shares its key with another. */
@Injectable()
export class ScheduleCheck implements OnModuleInit {
  readonly #modules: ModulesContainer

  constructor(@Inject(ModulesContainer) modules: ModulesContainer) {
    this.#modules = modules
  }

  onModuleInit(): void {
    const labels = new Map<string, string>()
    for (const instance of this.#instances()) {
      let link: object | null = instance
      for (; link !== null; link = Object.getPrototypeOf(link) as object | null) {
        for (const { label, scheduleOf } of scheduledMethods.get(link) ?? []) {
          const { name } = scheduleOf(instance)
          const other = labels.get(name) ?? label
          labels.set(name, label)
          if (other === label) continue
          throw invalid(
            'scheduled.key',
            `"${name}" is the key of both ${other} and ${label}, so only one of the two would run in each window. ` +
              'Give each method a different key.',
          )
        }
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
