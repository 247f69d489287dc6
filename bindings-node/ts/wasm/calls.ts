/** A call in JSON. */
export function written(number: number, method: string, given: unknown[]): string {
  return JSON.stringify([number, method, ...given.map(numbersOf)])
}

/** `value` with words for numbers that JSON has none for. */
function numbersOf(value: unknown): unknown {
  if (typeof value === 'number') return Number.isFinite(value) ? value : String(value)
  if (
    typeof value !== 'object' ||
    value === null ||
    Object.getPrototypeOf(value) !== Object.prototype
  ) {
    return value
  }
  const isOdd = (field: unknown): boolean => typeof field === 'number' && !Number.isFinite(field)
  const fields = Object.entries(value)
  if (!fields.some(([, field]) => isOdd(field))) return value
  return Object.fromEntries(fields.map(([key, field]) => [key, numbersOf(field)]))
}
