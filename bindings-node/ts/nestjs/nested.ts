/**
 * Acquires a lock that an enclosing `@Locked()` call already holds.
 *
 * Locks are not reentrant. If the holder awaits the nested call, both would wait until the timeout, so the nested call
 * fails immediately. If the holder only started it, as with an event or a timer, the nested call waits like any other.
 */

import { invalid, LockContendedError, LockTimeoutError } from '../errors.js'
import type { Guard } from '../guard.js'
import type { Lock } from '../lock.js'
import type { AcquireOptions } from '../options.js'
import { isAwaitedBy, type Holder } from './current-guard.js'

/** The interval between checks for whether the holder has started to await this call. */
const POLL_MS = 250

/**
 * Waits until `holders` release the lock, and acquires it.
 *
 * @throws {InvalidArgumentError} if a holder awaits this call, which would be a deadlock
 */
export async function acquireNested(
  holders: readonly Holder[],
  lock: Lock<AcquireOptions>,
  options: AcquireOptions,
): Promise<Guard> {
  // Yield once: a caller that awaits this call usually does so in the current turn of the event loop.
  await new Promise(setImmediate)
  throwIfDeadlocked(holders)
  const controller = new AbortController()
  const acquiring = lock.acquire({ ...options, signal: controller.signal })
  try {
    while (!(await settlesSoon(acquiring))) throwIfDeadlocked(holders)
    return await acquiring
  } catch (error) {
    controller.abort()
    if (error instanceof LockTimeoutError || error instanceof LockContendedError) {
      error.message +=
        '. The lock is held by the method or job that started this call. That caller may be waiting for this call to finish.'
    }
    throw error
  }
}

/**
 * Acquires the lock without waiting. Returns `null` if it is held.
 *
 * @throws {InvalidArgumentError} if one of `holders` awaits this call, which could then never run
 */
export async function tryAcquireNested(
  holders: readonly Holder[],
  lock: Lock<AcquireOptions>,
  options: AcquireOptions,
): Promise<Guard | null> {
  const guard = await lock.tryAcquire(options)
  if (guard !== null || holders.length === 0) return guard
  // Yield once: a caller that awaits this call usually does so in the current turn of the event loop.
  await new Promise(setImmediate)
  throwIfDeadlocked(holders)
  return null
}

function throwIfDeadlocked(holders: readonly Holder[]): void {
  if (!isAwaitedBy(holders)) return
  throw invalid(
    'locked.key',
    'is held by an enclosing call that awaits this one, so waiting would deadlock. Move the shared code into a method ' +
      'without @Locked(). In that method, currentGuard() returns the held lock.',
  )
}

/** Waits for one polling interval at most, and returns true if `work` has settled. */
async function settlesSoon(work: Promise<unknown>): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<boolean>((resolve) => {
    timer = setTimeout(resolve, POLL_MS, false)
  })
  const settled = work.then(
    () => true,
    () => true,
  )
  const isSettled = await Promise.race([settled, timeout])
  clearTimeout(timer)
  return isSettled
}
