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
  const missing = methods.filter((method) => typeof candidate[method] !== 'function')
  if (missing.length === 0) return
  const actual =
    typeof value === 'object' && value !== null
      ? `has no method ${missing.map((method) => `${method}()`).join(' or ')}`
      : `is ${value === null ? 'null' : `of type ${typeof value}`}`
  throw invalid(field, `must be ${expected}, but ${actual}`)
}

export function checkClient(client: Client): void {
  checkMethods('client', client, ['adopt', 'mutex'], 'a Client')
}
