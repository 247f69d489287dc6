/** Validates every `@Scheduled()` method of an application at startup, before any timer starts. */

import { Inject, Injectable, type OnModuleInit } from '@nestjs/common'
import { ModulesContainer } from '@nestjs/core'

import type { Client } from '../client.js'
import { invalid } from '../errors.js'
import { excerpt } from '../excerpt.js'
import { bindMembers, identityOf } from '../identity.js'
import { scheduledMethodsIn } from './scheduled-methods.js'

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
    bindMembers(this, ScheduleCheck)
  }

  onModuleInit(): void {
    const usersByClient = new Map<Client, Map<string, KeyUser>>()
    for (const [instance, { property, clientOf, scheduleOf }] of scheduledMethodsIn(
      this.#modules,
    )) {
      const { name } = scheduleOf(instance)
      const client = identityOf(clientOf(instance))
      const users = usersByClient.get(client) ?? new Map<string, KeyUser>()
      const user = { instance, property }
      const other = users.get(name) ?? user
      usersByClient.set(client, users.set(name, user))
      if (other.instance === instance && other.property === property) continue
      throw invalid(
        'scheduled.key',
        `"${excerpt(name)}" is the key of both ${labelOf(other)} and ${labelOf(user)}, so only one of the two would run ` +
          'each firing. Give each method a different key, and list each provider in only one module.',
      )
    }
  }
}
