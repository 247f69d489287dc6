/** Serializes calls to the WebAssembly engine, which receives them as JSON. */

/**
 * Encodes a call as `[handle, method, ...args]`. `handle` identifies an object in the engine, or is 0 for a function.
 */
export function encodeCall(handle: number, method: string, args: unknown[]): string {
  return JSON.stringify([handle, method, ...args.map(encodeNonFinite)])
}

/** Converts `NaN` and the infinities to strings. JSON would turn them into `null`, which the engine treats as unset. */
function encodeNonFinite(value: unknown): unknown {
  if (typeof value === 'number') return Number.isFinite(value) ? value : String(value)
  if (Array.isArray(value)) return value.map(encodeNonFinite)
  if (
    typeof value !== 'object' ||
    value === null ||
    Object.getPrototypeOf(value) !== Object.prototype
  ) {
    return value
  }
  const isNonFinite = (field: unknown): boolean =>
    typeof field === 'number' && !Number.isFinite(field)
  const fields = Object.entries(value)
  if (!fields.some(([, field]) => isNonFinite(field))) return value
  return Object.fromEntries(fields.map(([key, field]) => [key, encodeNonFinite(field)]))
}
