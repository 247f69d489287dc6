/**
 * Holds state that belongs to the whole process rather than to one copy of this package.
 *
 * Jest loads the package again for each test file, in a sandbox with its own `process`. The shared state is created in
 * Node's main context, so that it does not keep a finished sandbox in memory. Other versions of this package use the
 * same object, so its symbol and property names must not change.
 */

import { EventEmitter } from 'node:events'
import { runInThisContext } from 'node:vm'
import type { Worker } from 'node:worker_threads'

import type { WorkerMessage } from './worker.cjs'

/** The real `process`. Jest's copy emits no `exit` event, and its `nextTick` may be a fake timer. */
const process = runInThisContext('process') as NodeJS.Process

/** Captured at load time, so that fake timers in tests do not replace it. */
export const nextTick = process.nextTick.bind(process)

/** The state that all copies of this module share. */
interface Shared {
  /** Re-emits the process's `exit` event. One listener per copy would trigger Node's warning about listener leaks. */
  readonly exit: EventEmitter
  /** Stops a worker thread when the object that owns it is garbage-collected. */
  readonly left: FinalizationRegistry<Worker>
}

const SHARED = Symbol.for('quorlock.outside')

export function processState(): Shared {
  const holder = process as { [SHARED]?: Shared }
  if (holder[SHARED] !== undefined) return holder[SHARED]
  const end: WorkerMessage = ['end', '[]']
  const script = `({ left: new FinalizationRegistry((worker) => worker.postMessage(${JSON.stringify(end)})) })`
  const shared = runInThisContext(script) as { left: Shared['left']; exit: EventEmitter }
  shared.exit = new EventEmitter().setMaxListeners(0)
  process.on('exit', shared.exit.emit.bind(shared.exit, 'exit'))
  holder[SHARED] = shared
  return shared
}
