/** Defines the lock on several resources. Its methods are inherited from `Lock`. */

import type { NativeClient } from '../native/index.js'
import type { Client } from './client.js'
import { Lock } from './lock.js'
import type { AcquireOptions } from './options.js'

/**
 * A lock on several resources, which are acquired and released together. Create one with {@link Client.multi}.
 *
 * Each resource is the same lock as the mutex with its name, so the two exclude each other. All resources share one
 * guard and one fencing token. While a caller waits, it holds none of the resources, so the order of the names cannot
 * cause a deadlock.
 *
 * The list must have 1 to 64 distinct names. A repeated name counts once. An invalid list causes an error when you
 * first acquire the lock, not when you create it.
 *
 * ```ts
 * await client.multi(['account:1', 'account:2']).using(async (guard) => {
 *   await transfer(guard.resources, guard.fencingToken)
 * })
 * ```
 */
export class Multi extends Lock<AcquireOptions> {
  /** The names of the resources, in the order in which they were passed. */
  readonly names: readonly string[]

  /** @internal */
  constructor(native: NativeClient, client: Client, names: readonly string[]) {
    super(native, client, { name: [...names] })
    this.names = names
  }
}
