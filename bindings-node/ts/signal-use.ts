/**
 * Detects whether work uses a signal that Quorlock created.
 *
 * Work that can notice an abort may return early, so its result no longer shows that it finished. Work that never uses
 * its signal cannot be stopped, and aborting the signal would only discard its result.
 */

import { getEventListeners } from 'node:events'

/** The members through which code can notice an abort. */
const SIGNAL_MEMBERS = ['aborted', 'reason', 'throwIfAborted', 'addEventListener', 'onabort']

/** Quorlock's own abort listeners, each with the signal that it aborts in turn. */
const forwarders = new WeakMap<object, AbortSignal>()

/** Declares that `listener` only passes an abort on to `target`, so that only a use of `target` counts. */
export function markAsForwarder(listener: object, target: AbortSignal): void {
  forwarders.set(listener, target)
}

/** Returns true if `signal` is forwarded to the signal of a queue job. */
export function isForwarded(signal: AbortSignal): boolean {
  return getEventListeners(signal, 'abort').some((listener) => forwarders.has(listener))
}

/** Calls `callback` now if code is waiting for `signal`. Otherwise, calls it just before `signal` is next used. */
export function onSignalUse(signal: AbortSignal, callback: () => void): void {
  const listeners = getEventListeners(signal, 'abort')
  const targets = listeners.flatMap((listener) => forwarders.get(listener) ?? [])
  if (targets.length < listeners.length || mayHaveDependents(signal)) {
    callback()
    return
  }
  onNextRead(signal, SIGNAL_MEMBERS, callback)
  for (const target of targets) onSignalUse(target, callback)
}

/** Calls `callback` once, just before one of the properties `names` of `object` is next accessed. */
function onNextRead(object: object, names: readonly string[], callback: () => void): void {
  const saved = names.map((name) => [name, Object.getOwnPropertyDescriptor(object, name)] as const)
  const trigger = (): void => {
    for (const [name, descriptor] of saved) {
      if (descriptor === undefined) Reflect.deleteProperty(object, name)
      else Object.defineProperty(object, name, descriptor)
    }
    callback()
  }
  for (const name of names) {
    Object.defineProperty(object, name, {
      configurable: true,
      get: (): unknown => {
        trigger()
        return Reflect.get(object, name)
      },
      set: (value: unknown) => {
        trigger()
        Reflect.set(object, name, value)
      },
    })
  }
}

/**
 * Returns true if `signal` may have been passed to `AbortSignal.any`, which adds no listener. Node.js adds a symbol
 * property instead. If the runtime leaves no such trace, every signal counts as used.
 */
function mayHaveDependents(signal: AbortSignal): boolean {
  if (!Object.hasOwn(AbortSignal, 'any')) return false
  const sample = new AbortController().signal
  const before = Object.getOwnPropertySymbols(sample)
  AbortSignal.any([sample])
  const added = Object.getOwnPropertySymbols(sample).filter((key) => !before.includes(key))
  return added.every((key) => key in signal)
}
