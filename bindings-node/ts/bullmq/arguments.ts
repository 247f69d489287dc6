/** Validates the object arguments of the BullMQ functions when they are called, rather than when a job runs. */

import type { Client } from '../client.js'
import { invalid } from '../errors.js'

/**
 * Throws `InvalidArgumentError` unless `value` has all `methods`. This catches missing and swapped arguments. It avoids
 * `instanceof`, because the object may come from another copy of this package.
 */
export function checkMethods(
  field: string,
  value: unknown,
  methods: readonly string[],
  expected: string,
): void {
  const candidate = (value ?? {}) as Record<string, unknown>
  if (methods.every((method) => typeof candidate[method] === 'function')) return
  const actual = value === null ? 'null' : `of type ${typeof value}`
  throw invalid(field, `must be ${expected}, but is ${actual}`)
}

export function checkClient(client: Client): void {
  checkMethods('client', client, ['adopt', 'mutex'], 'a Client')
}
