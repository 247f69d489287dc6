/** Emits a client's warnings, as process warnings or to a framework's logger, and suppresses repeats. */

/** The logger of each client that was created by a framework such as NestJS. */
const loggers = new WeakMap<object, (message: string) => void>()

/** Sends the warnings of `client` to `log` instead of `process.emitWarning`. */
export function logWarnings(client: object, log: (message: string) => void): void {
  loggers.set(client, log)
}

const emitted = new Set<string>()

/** Emits a process warning about a likely mistake in the calling code, once for each `message`. */
export function warnOnce(code: string, message: string): void {
  if (emitted.has(message)) return
  emitted.add(message)
  process.emitWarning(message, { type: 'QuorlockWarning', code })
}

/** The warnings of one client, with the time at which each was last emitted. */
export class Warnings {
  readonly #client: object
  readonly #lastEmitted = new Map<string, number>()

  constructor(client: object) {
    this.#client = client
  }

  /**
   * Emits `message`, unless a warning with the same `key` was emitted within `intervalMs`. By default, each is emitted
   * once.
   */
  warn(code: string, key: string, message: string, intervalMs = Infinity): void {
    const now = performance.now()
    const last = this.#lastEmitted.get(key)
    if (last !== undefined && now - last < intervalMs) return
    this.#lastEmitted.set(key, now)
    const log = loggers.get(this.#client)
    if (log === undefined) process.emitWarning(message, { type: 'QuorlockWarning', code })
    else log(message)
  }
}
