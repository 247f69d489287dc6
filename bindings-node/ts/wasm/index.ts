// The engine as WebAssembly behind the names of the native module, in whose place `native/index.js` gives it.
import { statSync } from 'node:fs'
import { join, resolve } from 'node:path'

import type * as Native from '../../native/index.js'
import type { Answered } from './engine.js'
import { afterEnd, failureOf } from './ended.js'
import { nextTick } from './outside.js'
import { EngineThread } from './thread.js'

const MODULE = join(__dirname, '../../native/quorlock.wasm')
// An error now, where whoever loads this can do without it.
statSync(MODULE)

/** Kinds of deliveries, in the numbers of `src/answer.rs` and `ts/bridge.ts`. */
const FAILED = 1
const NEWS = 2
const ENDED = 3

/** An object in an engine, by the number that it has there. */
class Remote {
  constructor(
    readonly $: number,
    readonly thread: EngineThread,
  ) {
    collected.register(this, [$, thread])
    remotes += 1
  }

  /** How calls name it. */
  toJSON(): number {
    return this.$
  }
}

export class NativeClient extends Remote {}
export class NativeGuard extends Remote {}
export class NativeElection extends Remote {}
export class NativeAsked extends Remote {}

const CLASSES: Readonly<Record<string, typeof Remote>> = {
  NativeClient,
  NativeGuard,
  NativeElection,
  NativeAsked,
}

/** How many objects of the engine this side has. */
let remotes = 0

/** What this side has no more, the engine forgets. */
const collected = new FinalizationRegistry<readonly [number, EngineThread]>(([number, thread]) => {
  remotes -= 1
  thread.send(written(number, 'forget', []))
  rest()
})

/**
 * An engine of which nobody has anything is not listened to: its thread would keep this module, and with that the world of
 * a test file. It ends with this module, because `memory://` nodes last as long as it.
 */
function rest(): void {
  if (remotes === 0 && pending.size === 0) begun?.thread.listen(false)
}

/** The numbers of calls that are not answered yet. */
const pending = new Set<number>()
let dispatch: (batch: unknown[]) => void = () => undefined

/** The engine and the number of its bridge. */
interface Begun {
  readonly thread: EngineThread
  readonly bridge: number
}

let begun: Begun | undefined

/** The engine, which begins when it is first needed, and anew after one that has ended by itself. */
function engine(): Begun {
  if (begun?.thread.whyEnded !== undefined) end()
  begun ??= begin()
  begun.thread.listen(true)
  return begun
}

function begin(): Begun {
  const thread = new EngineThread(MODULE, { hear, end })
  const { bridge, classes } = thread.begun
  for (const [name, kind] of Object.entries(CLASSES)) {
    for (const [method, answered] of Object.entries(classes[name] ?? {})) {
      const value = methodOf(method, answered)
      Object.defineProperty(kind.prototype, method, { value, configurable: true })
    }
  }
  return { thread, bridge: bridge.$ }
}

function methodOf(
  method: string,
  answered: Answered,
): (this: Remote, ...given: unknown[]) => unknown {
  if (answered === 'now') {
    return function (...given) {
      return ask(this.thread, this.$, method, given)
    }
  }
  return function (...given) {
    const { whyEnded } = this.thread
    if (whyEnded === undefined) {
      if (answered !== 'never') expect(given[answered] as number)
      this.thread.send(written(this.$, method, given))
    } else if (answered !== 'never') {
      dispatch([FAILED, given[answered], failureOf(whyEnded)])
    }
  }
}

/** The process goes on until the call `id` is answered. */
function expect(id: number): void {
  if (pending.add(id).size === 1) keepAlive()
}

function keepAlive(): void {
  engine().thread.keepAlive(pending.size > 0)
}

/** Makes a call and waits for what it returns. */
function ask(thread: EngineThread, number: number, method: string, given: unknown[]): unknown {
  const answer = thread.ask(written(number, method, given))
  if (answer === undefined) return afterEnd(method, thread.whyEnded ?? '')
  return here(JSON.parse(answer), thread)
}

/** Takes what the engine tells: kind, number and value in turn. */
function hear(answers: string): void {
  const { thread, bridge } = engine()
  const batch = JSON.parse(answers) as unknown[]
  const before = pending.size
  for (let index = 0; index < batch.length; index += 3) {
    const id = batch[index + 1] as number
    if (batch[index] !== NEWS) pending.delete(id)
    // News for nobody ask whether this loop runs.
    else if (id === 0) thread.send(written(bridge, 'beat', []))
    batch[index + 2] = here(batch[index + 2], thread)
  }
  if (before > 0 && pending.size === 0) keepAlive()
  dispatch(batch)
  rest()
}

/** The engine has ended by itself: its locks are not renewed any more, and nobody answers what is pending. */
function end(): void {
  const why = begun?.thread.whyEnded ?? ''
  const failure = failureOf(why)
  const failed = [...pending].flatMap((id) => [FAILED, id, failure])
  begun?.thread.listen(false)
  begun = undefined
  pending.clear()
  process.emitWarning(failure.message, { type: 'QuorlockWarning', code: 'QUORLOCK_ENGINE_ENDED' })
  // Not in the midst of a call that happens to notice.
  nextTick(() => {
    dispatch([ENDED, 0, failure, ...failed])
  })
}

/** `value`, or an object of this side where it stands for one in the engine; 0 is none. */
function here(value: unknown, thread: EngineThread): unknown {
  if (typeof value !== 'object' || value === null || !('$' in value)) return value
  const { $: number, class: name } = value as { $: number; class: string }
  if (number === 0) return undefined
  return new (CLASSES[name] ?? Remote)(number, thread)
}

/** A call in JSON. */
function written(number: number, method: string, given: unknown[]): string {
  return JSON.stringify([number, method, ...given.map(numbersOf)])
}

/** `value` with words for numbers that JSON has none for. */
function numbersOf(value: unknown): unknown {
  if (typeof value === 'number') return Number.isFinite(value) ? value : String(value)
  if (
    typeof value !== 'object' ||
    value === null ||
    Object.getPrototypeOf(value) !== Object.prototype
  ) {
    return value
  }
  const isOdd = (field: unknown): boolean => typeof field === 'number' && !Number.isFinite(field)
  const fields = Object.entries(value)
  if (!fields.some(([, field]) => isOdd(field))) return value
  return Object.fromEntries(fields.map(([key, field]) => [key, numbersOf(field)]))
}

/** This environment's bridge to the engine. */
export class Bridge {
  constructor(dispatcher: (batch: unknown[]) => void) {
    dispatch = dispatcher
  }

  toJSON(): number {
    return engine().bridge
  }

  closeAtExit(): void {
    // Done for each thread.
  }

  /** The dispatcher is kept by this module. */
  keepListening(_: boolean): void {
    // Nothing is to be done.
  }

  cancel(id: number): void {
    engine().thread.send(written(engine().bridge, 'cancel', [id]))
  }

  noop(id: number): void {
    expect(id)
    engine().thread.send(written(engine().bridge, 'noop', [id]))
  }
}

type Functions = Pick<typeof Native, 'connect' | 'readTicket' | 'invalidArgument' | 'unknownOption'>

/** A function of the engine's. It is no object's, so that the next engine does as well where one has ended unnoticed. */
function called<Name extends keyof Functions>(name: Name): Functions[Name] {
  const call = (given: unknown[]): unknown => ask(engine().thread, 0, name, given)
  return ((...given: unknown[]) => {
    const answer = call(given)
    return begun?.thread.whyEnded === undefined ? answer : call(given)
  }) as unknown as Functions[Name]
}

const connectThere = called('connect')

/** The engine knows no folder that this process is in. */
export const connect: typeof Native.connect = (bridge, id, nodes, options, ...more) => {
  const located = Object.entries(options).map(([name, value]: [string, unknown]) =>
    name.endsWith('File') && typeof value === 'string' ? [name, resolve(value)] : [name, value],
  )
  return connectThere(bridge, id, nodes, Object.fromEntries(located) as typeof options, ...more)
}
export const readTicket = called('readTicket')
export const invalidArgument = called('invalidArgument')
export const unknownOption = called('unknownOption')

/** The command needs processes and signals. */
export function runCommand(): number {
  console.error(
    'The quorlock command needs the native module, which there is none of for this system.',
  )
  return 1
}
