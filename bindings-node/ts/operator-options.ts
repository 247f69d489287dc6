/** Declares the options of the methods that list and break locks. */

/** Options of {@link Client.locks}. */
export interface LocksOptions {
  /** Lists only the locks that have been held for longer than this many milliseconds. Default: all locks. */
  readonly heldOverMs?: number | undefined
  /** Stops the scan when aborted. */
  readonly signal?: AbortSignal | undefined
}

/** @internal */
export const LOCKS_OPTIONS: ReadonlySet<string> = new Set(['heldOverMs', 'signal'])

/** Options of {@link Client.breakLock}. */
export interface BreakLockOptions {
  /** Why you break the lock, in 1 to 200 bytes. The holder's `LeaseLostError` includes the reason. */
  readonly reason: string
  /** The maximum time to wait until the lock is free, in milliseconds. Default: 30,000. */
  readonly waitMs?: number | undefined
  /** Breaks only the holders whose owner starts with these fields, such as `web-3` or `web-3/4711`. Default: all. */
  readonly holder?: string | undefined
  /** Breaks only this slot of a semaphore. Default: all slots. */
  readonly slot?: number | undefined
  /**
   * Deletes the lock's keys immediately, and emits the warning `QUORLOCK_BREAK_FORCED`. **The lock can then have two
   * holders**, until the old holder notices the loss. Default: `false`.
   */
  readonly force?: boolean | undefined
  /** Stops waiting when aborted. A lock that is already broken stays broken. */
  readonly signal?: AbortSignal | undefined
}

/** @internal */
export const BREAK_LOCK_OPTIONS: ReadonlySet<string> = new Set([
  'reason',
  'waitMs',
  'holder',
  'slot',
  'force',
  'signal',
])
