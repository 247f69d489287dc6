/** Distinguishes a loop of acquisitions from unrelated acquisitions during a shutdown. */

/** Acquiring more locks than this counts as a loop, even if no name repeats. */
const RESOURCES_MAX = 10

/** The acquisitions of one client. All times are values of `performance.now()`. */
export class Acquisitions {
  /** When the first acquisition started. */
  readonly firstMs = performance.now()
  /** When each lock was requested for the second time, or `Infinity` after its first request. */
  readonly #repeatedMs = new Map<string | null, number>()
  /** When the number of locks exceeded {@link RESOURCES_MAX}. */
  #exceededMs = Infinity

  /** Records an acquisition. Returns how many milliseconds it has been repeating, or `-Infinity` if it is new. */
  record(resource: string | null): number {
    const nowMs = performance.now()
    const repeatedMs = this.#repeatedMs.get(resource)
    if (repeatedMs !== undefined) this.#repeatedMs.set(resource, Math.min(repeatedMs, nowMs))
    else if (this.#repeatedMs.size < RESOURCES_MAX) this.#repeatedMs.set(resource, Infinity)
    else this.#exceededMs = Math.min(this.#exceededMs, nowMs)
    return nowMs - (this.#repeatedMs.get(resource) ?? this.#exceededMs)
  }
}
