/**
 * Tracks a deferred result: a value, such as a stream, whose work continues after the locked function has returned.
 *
 * The other files in this directory recognize each kind of result and report to a `Progress`. `../deferred-results.ts`
 * releases the lock when all of them have finished.
 */

/** How long the caller has to start reading a result before its lock is released, in milliseconds. */
export const UNREAD_MS = 10_000

/** A result whose work continues after the locked function has returned. */
export interface Deferred {
  /** A description for messages, such as "a generator". */
  readonly name: string
  /** How long the caller has to start reading, in milliseconds. `undefined` if the work is already running. */
  readonly unreadMs: number | undefined
  /** True if callers often leave this result unread, so that doing so causes no warning. */
  readonly isOptional?: boolean
  /** Starts reporting to `progress`. Returns a replacement for the caller, or `undefined` to keep the result. */
  track(progress: Progress): object | undefined
}

/** Operations on a result. They must not capture the result in a closure, or it could never be garbage-collected. */
export interface Controls<Target> {
  readonly isStarted?: (target: Target) => boolean
  readonly stop?: ((target: Target, reason: Error) => void) | undefined
}

type Listener = (error: Error | undefined) => void

const collected = new FinalizationRegistry<Progress>((progress) => {
  progress.finish(new Error('the result was garbage-collected before it was read to the end'))
})

/** The state of one deferred result. It references the result only weakly. */
export class Progress {
  /** The error that further reads fail with, set once the lock is gone. */
  reason: Error | undefined
  /** Resolves when a process or worker has exited. For other work, the end after a `stop` cannot be observed. */
  exited: Promise<unknown> | undefined
  #isStarted = false
  #outcome: { readonly error: Error | undefined } | undefined
  #listeners: Listener[] = []
  #target: WeakRef<object> | undefined
  #controls: Controls<never> = {}

  /** True once the caller has started reading. */
  get isStarted(): boolean {
    const target = this.#target?.deref()
    return (
      this.#isStarted ||
      (target !== undefined && this.#controls.isStarted?.(target as never) === true)
    )
  }

  /** Sets the object that the caller reads. If it is garbage-collected, the work counts as failed. */
  attach<Target extends object>(target: Target, controls: Controls<Target> = {}): void {
    this.#target = new WeakRef(target)
    this.#controls = controls
    collected.register(target, this, this)
  }

  start(): void {
    this.#isStarted = true
  }

  /** Reports the end of the work. Only the first call counts. */
  finish(error?: Error): void {
    if (this.#outcome !== undefined) return
    this.#outcome = { error }
    collected.unregister(this)
    for (const listener of this.#listeners.splice(0)) listener(error)
  }

  /** Calls `listener` synchronously when the work finishes, so that the release starts before the reader continues. */
  onFinish(listener: Listener): void {
    if (this.#outcome === undefined) this.#listeners.push(listener)
    else listener(this.#outcome.error)
  }

  /**
   * Fails the result because its lock is gone. The work itself is stopped only if `attach` received a `stop` function.
   */
  stop(reason: Error): void {
    this.reason = reason
    const target = this.#target?.deref()
    if (target !== undefined) this.#controls.stop?.(target as never, reason)
    this.finish(reason)
  }
}

/** Calls `listener` with the first error, if any, when all of `parts` have finished. */
export function onAllFinished(parts: readonly Progress[], listener: Listener): void {
  let remaining = parts.length
  let first: Error | undefined
  if (remaining === 0) listener(undefined)
  for (const part of parts) {
    part.onFinish((error) => {
      first ??= error
      if (--remaining === 0) listener(first)
    })
  }
}

/** Returns whether `value` has a method of that name. */
export function has(value: object, method: PropertyKey): boolean {
  return typeof (value as Record<PropertyKey, unknown>)[method] === 'function'
}

/** Returns the `Symbol.toStringTag` of `value`, or its built-in equivalent. */
export function tagOf(value: object): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}
