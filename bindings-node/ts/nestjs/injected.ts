/** Validates the target of `@Locked()` or `@Scheduled()`, and finds the client that Nest injected into its object. */

import { types } from 'node:util'

import { Client } from '../client.js'
import { ConfigError, invalid } from '../errors.js'
import { findClientFor } from './application.js'

type DecoratorName = 'Locked' | 'Scheduled'

/** The prototype and name of a decorated method. */
export interface MethodLocation {
  readonly target: object
  readonly property: string | symbol
  /** Default: `Locked`. */
  readonly decorator?: DecoratorName
}

/**
 * Returns the decorated method, after checking that it can be locked.
 *
 * @throws {ConfigError} if the project uses standard decorators instead of `experimentalDecorators`
 * @throws {InvalidArgumentError} if the target is not an instance method, or is a synchronous generator
 */
export function checkMethod<M>(
  target: object,
  property: string | symbol,
  descriptor: { readonly value?: M } | undefined,
  decorator: DecoratorName = 'Locked',
): M {
  const field = decorator.toLowerCase()
  // Standard decorators receive a context object instead of the property name.
  if (typeof property === 'object') {
    const message = `@${decorator}() does not support standard decorators. Set "experimentalDecorators": true in tsconfig.json`
    throw new ConfigError(message, { code: 'QUORLOCK_INVALID_CONFIG', field })
  }
  const method = descriptor?.value
  if (typeof target === 'function' || typeof method !== 'function') {
    throw invalid(field, `can only decorate instance methods, and ${String(property)} is not one`)
  }
  if (
    decorator === 'Locked' &&
    types.isGeneratorFunction(method) &&
    !types.isAsyncFunction(method)
  ) {
    throw invalid(
      'locked',
      `cannot wait for a lock in the synchronous generator ${String(property)}(). Make it an async *method().`,
    )
  }
  return method
}

/**
 * Returns the client that Nest injected into `owner`.
 *
 * @throws {ConfigError} if `owner` has no usable client
 */
export function injectedClient(
  owner: object | undefined,
  injected: symbol,
  name: string | undefined,
  location: MethodLocation,
): Client {
  if (owner === undefined) {
    throw notInjected(
      location,
      'it was called without its object. Call it as a method, or bind it.',
    )
  }
  const given: unknown = Reflect.get(owner, injected)
  if (given instanceof Client) return given
  if (given !== undefined) {
    throw notInjected(
      location,
      `the injected client is a mock, which cannot lock. ${TESTING_ADVICE}`,
    )
  }
  // Nest does not inject properties into objects from `useFactory` or `useValue`.
  const client = findClientFor(owner, name)
  if (client !== undefined) return client
  throw notInjected(
    location,
    'its object has no client, because Nest did not create it. Register the class as a provider instead of ' +
      `calling "new". ${TESTING_ADVICE}`,
  )
}

const TESTING_ADVICE = 'In tests, import QuorlockTestingModule.forRoot(), which needs no server.'

function notInjected(
  { target, property, decorator = 'Locked' }: MethodLocation,
  reason: string,
): ConfigError {
  const message = `${target.constructor.name}.${String(property)} is @${decorator}(), but ${reason}`
  return new ConfigError(message, {
    code: 'QUORLOCK_INVALID_CONFIG',
    field: `${decorator.toLowerCase()}.client`,
  })
}
