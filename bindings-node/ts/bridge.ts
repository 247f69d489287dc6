import { isMainThread } from 'node:worker_threads'

import { Bridge, type Failure, type NativeGuard } from '../native/index.js'
import { aborted, errorOf, type QuorlockError } from './errors.js'
import type { LossReason } from './reports.js'

/** Kinds of deliveries, as `src/answer.rs` numbers them. */
const DONE = 0
const FAILED = 1
/** An engine has ended, and with it all that is kept of it: only as WebAssembly, see `wasm/session.ts`. */
const ENDED = 3
/** The same where its callers have ended too, as with a request to a Cloudflare Worker. */
const DROPPED = 4

/** Whether a guard is one of the engine that has ended. */
type Owns = (guard: NativeGuard) => boolean

/** Something that hears of what happens to it. */
export interface Listener {
  hear(news: unknown): void
}

/** What may end a call early. */
export interface Abortable {
  readonly signal: AbortSignal | undefined
  readonly operation: string
  readonly resource?: string
}

/** Whose call it is, where that is a held lock: an error of it tells why the lock was lost. */
export interface Holder {
  readonly loss: LossReason | null
}

/** A call under way. */
interface Call {
  /** Takes the answer, or {@link Failed}. */
  readonly end: (answer: unknown) => void
  readonly abortable: Abortable | undefined
  readonly holder: Holder | undefined
}

/** The calls that one signal gives up. They share a listener, because Node takes eleven for a leak. */
interface Signalled {
  readonly ids: Set<number>
  readonly listener: () => void
}

/** A call that failed, on its way to whoever awaits it. */
class Failed {
  constructor(readonly error: () => QuorlockError) {}
}

/** One count for calls and listeners, so that a late word never meets another's number. */
let last = 0
const calls = new Map<number, Call>()
const signals = new WeakMap<AbortSignal, Signalled>()
const listeners = new Map<number, WeakRef<Listener>>()
const forgotten = new FinalizationRegistry<number>((id) => listeners.delete(id))

/** This environment's bridge to the engine; each worker has its own, and so has each copy of this module. */
export const bridge = new Bridge(dispatch)
// The engine keeps the dispatcher only while somebody waits for it: a test file's whole world hangs on it.
Object.defineProperty(bridge, 'dispatch', { value: dispatch })

// A process that exits gives its locks back. A worker's are given back by the engine, which outlives it.
if (isMainThread) bridge.closeAtExit()

/** The answer to the native call that `start` begins under the number it is given. */
export async function call<T>(
  start: (id: number) => void,
  abortable?: Abortable,
  holder?: Holder,
): Promise<T> {
  if (abortable?.signal?.aborted === true) throw aborted(abortable)
  const answer = await new Promise<unknown>((resolve) => {
    const id = ++last
    calls.set(id, { end: resolve, abortable, holder })
    if (abortable?.signal !== undefined) obey(abortable.signal, id)
    start(id)
  })
  // Made here and not where the answer arrived: so its stack leads through those who await the call.
  if (answer instanceof Failed) throw answer.error()
  return answer as T
}

/** A number under which news reach `listener` as long as somebody else keeps it. */
export function listen(listener: Listener): number {
  const id = ++last
  listeners.set(id, new WeakRef(listener))
  forgotten.register(listener, id, listener)
  return id
}

/** Listeners that are there until the news have come, though nobody else keeps them, each with its lock. */
export const kept = new Map<Listener, NativeGuard>()

export function keep(listener: Listener, guard: NativeGuard): void {
  if (kept.size === 0) bridge.keepListening(true)
  kept.set(listener, guard)
}

export function letGo(listener: Listener): void {
  if (kept.delete(listener) && kept.size === 0) bridge.keepListening(false)
}

/** Gives the call `id` up when `signal` is aborted. */
function obey(signal: AbortSignal, id: number): void {
  let signalled = signals.get(signal)
  if (signalled === undefined) {
    const ids = new Set<number>()
    const listener = (): void => {
      for (const under of ids) bridge.cancel(under)
    }
    signalled = { ids, listener }
    signals.set(signal, signalled)
    signal.addEventListener('abort', listener, { once: true })
  }
  signalled.ids.add(id)
}

/** The call `id` has ended: `signal` is not listened to for longer than its last call. */
function leave(signal: AbortSignal, id: number): void {
  const signalled = signals.get(signal)
  if (signalled?.ids.delete(id) !== true || signalled.ids.size > 0) return
  signals.delete(signal)
  signal.removeEventListener('abort', signalled.listener)
}

/** Takes everything that has come since the last time: word, number and value in turn. */
function dispatch(batch: unknown[]): void {
  for (let index = 0; index < batch.length; index += 3) {
    const word = batch[index]
    const id = batch[index + 1] as number
    const value = batch[index + 2]
    if (word === DONE || word === FAILED) {
      settle(id, word === FAILED, value)
    } else if (word === ENDED) {
      for (const [listener, guard] of kept) if ((value as Owns)(guard)) listener.hear(undefined)
    } else if (word === DROPPED) {
      const { ids, owns } = value as { ids: number[]; owns: Owns }
      for (const dropped of ids) calls.delete(dropped)
      for (const [listener, guard] of kept) if (owns(guard)) letGo(listener)
    } else {
      listeners.get(id)?.deref()?.hear(value)
    }
  }
}

function settle(id: number, failed: boolean, value: unknown): void {
  const under = calls.get(id)
  if (under === undefined) return
  calls.delete(id)
  const { end, abortable, holder } = under
  if (abortable?.signal !== undefined) leave(abortable.signal, id)
  if (abortable?.signal?.aborted === true && (failed || isGuard(value))) {
    // A lock that was won in the same moment is given back, and not as one whose work is done. What leaves
    // nothing to give back, as an upgrade, is done, and told so: its caller must know.
    if (isGuard(value)) value.abandon()
    end(new Failed(() => aborted(abortable)))
  } else if (failed) {
    end(new Failed(() => errorOf(value as Failure, { loss: holder?.loss ?? null })))
  } else {
    end(value)
  }
}

/** Not by its class: that of a native module is another one once the module was loaded again. */
function isGuard(value: unknown): value is NativeGuard {
  return typeof value === 'object' && value !== null && 'abandon' in value
}
