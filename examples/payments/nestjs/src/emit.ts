/** Prints an event for the demo as one line of JSON. */
export function emit(event: string, order = '', more: Record<string, unknown> = {}): void {
  const line = { t: performance.timeOrigin + performance.now(), e: event, o: order, ...more }
  process.stdout.write(`${JSON.stringify(line)}\n`)
}
