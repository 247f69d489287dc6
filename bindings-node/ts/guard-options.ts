/** Defines the options of a guard's methods. */

/** Options of `Guard.detach()`. */
export interface DetachOptions {
  /**
   * How long the ticket can wait to be adopted, in milliseconds, from 10 ms to 24 h. Default: ten minutes. A value
   * below the lock's TTL is raised to that TTL.
   */
  readonly ttlMs?: number | undefined
}

/** @internal */
export const DETACH_OPTIONS: ReadonlySet<string> = new Set(['ttlMs'])

/** Options of `Guard.extend()`. */
export interface ExtendOptions {
  /** The new TTL in milliseconds, from 10 ms to 24 h. It may be shorter than before. Default: the current TTL. */
  readonly ttlMs?: number | undefined
}

/** @internal */
export const EXTEND_OPTIONS: ReadonlySet<string> = new Set(['ttlMs'])

/** Options of `Guard.upgrade()`. */
export interface UpgradeOptions {
  /** The maximum time to wait for the readers to release the lock, in milliseconds. Default: the client's `waitMs`. */
  readonly waitMs?: number | undefined
  /** Stops waiting when aborted. The guard then keeps its previous mode. */
  readonly signal?: AbortSignal | undefined
}

/** @internal */
export const UPGRADE_OPTIONS: ReadonlySet<string> = new Set(['waitMs', 'signal'])
