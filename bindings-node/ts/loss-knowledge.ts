/**
 * Tracks whether the work under a lock could have seen the lock's loss. Such work may have returned early, so its job is
 * not done. A repeat is better than a lost job, so any doubt counts as "could have".
 */

import { AsyncLocalStorage } from 'node:async_hooks'

import { canReceive } from './parameters.js'

/** The job that runs the current code, or `'adapter'` for a queue adapter's own calls. */
const caller = new AsyncLocalStorage<LossKnowledge | 'adapter' | undefined>()

/** The members of a guard that this module reads. */
interface Enclosing {
  readonly knowledge: LossKnowledge
  readonly engineLoss: string | null
  readonly isEnded: boolean
}

/** The guards of the locked functions and jobs that run the current code. */
const enclosing = new AsyncLocalStorage<readonly Enclosing[]>()

/** How many calls closed clients have rejected. A job can make its calls from any async context, as through a pool. */
let rejectedCalls = 0

/** @internal What the work under one lock may know. All guards of the lock share it. */
export class LossKnowledge {
  /** True if a closing client has rejected a call from the job's own async context. */
  hasRejectedCall = false
  readonly #earlierRejectedCalls = rejectedCalls
  #mayKnow = false
  #receiver: readonly [work: unknown, index: number] | undefined

  /** Notes that the work has subscribed to the loss, or has read a value that can reveal it. */
  note(): void {
    this.#mayKnow = true
  }

  /** Returns the result of `read`, which the work does not make itself. */
  withoutNoting<R>(read: () => R): R {
    const mayKnow = this.#mayKnow
    const result = read()
    this.#mayKnow = mayKnow
    return result
  }

  /** Notes that a call has reported `loss`, unless it is `null`. */
  noteReported(loss: string | null): void {
    if (loss === null) return
    this.note()
    // `close()` interrupts all locks of its client, so a job can learn of it from a nested lock.
    if (loss === 'closed') enclosingJob()?.note()
  }

  /** Notes that the argument of `work` at `index` is a signal for the loss. Replaces an earlier function. */
  passSignalTo(work: unknown, index: number): void {
    this.#receiver = [work, index]
  }

  /** Returns true if the work could have seen the loss. Call it only after a loss, because it reads source code. */
  couldHaveSeen(isClosing: boolean): boolean {
    if (this.#mayKnow) return true
    // The work may have caught a `ClientClosedError`, and skipped a step.
    if (isClosing && rejectedCalls !== this.#earlierRejectedCalls) return true
    return this.#receiver !== undefined && canReceive(...this.#receiver)
  }
}

/** @internal Calls the function of a job. `knowledge` is `undefined` if the job has no lock. */
export function asJob<R>(knowledge: LossKnowledge | undefined, work: () => R): R {
  return caller.run(knowledge, work)
}

/** @internal Runs code of a queue adapter, whose errors no running job can catch. */
export function asAdapter<R>(part: () => R): R {
  return caller.run('adapter', part)
}

/** @internal Returns the knowledge of the locked job that runs the current code. */
export function enclosingJob(): LossKnowledge | undefined {
  const current = caller.getStore()
  return current === 'adapter' ? undefined : current
}

/** @internal Counts a call that a closed client has rejected, unless the call only tried to start a delivery. */
export function countRejectedCall(operation: string | null | undefined): void {
  const current = caller.getStore()
  if (operation === 'adopt' || current === 'adapter') return
  rejectedCalls++
  if (current !== undefined) current.hasRejectedCall = true
}

/** @internal Calls the function that runs under `guard`. */
export function underGuard<R>(guard: Enclosing | null, work: () => R): R {
  return guard === null ? work() : enclosing.run([...enclosingGuards(), guard], work)
}

/** @internal Returns true if the work that runs the current code could have seen the loss of its own lock. */
export function enclosingWorkCouldHaveSeenLoss(): boolean {
  return enclosingGuards().some(
    ({ engineLoss, knowledge }) => engineLoss !== null && knowledge.couldHaveSeen(false),
  )
}

function enclosingGuards(): Enclosing[] {
  return enclosing.getStore()?.filter(({ isEnded }) => !isEnded) ?? []
}
