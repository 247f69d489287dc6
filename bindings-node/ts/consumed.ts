/**
 * Work that goes on when `using` has returned: the body of a generator and the source of a stream run when they are
 * read, a process of its own runs until it exits. The lock is kept until then. Where the end of a result cannot be
 * seen it is refused. An array is what is in it.
 */
import { AsyncResource } from 'node:async_hooks'
import { ChildProcess } from 'node:child_process'
import { errorMonitor, type EventEmitter } from 'node:events'
import { finished, Readable, type Writable } from 'node:stream'
import { ReadableStream } from 'node:stream/web'
import { inspect, types } from 'node:util'
import { Worker } from 'node:worker_threads'

import { invalid, NotHeldError } from './errors.js'
import type { Guard } from './guard.js'
import { buffer, hasUnwatchableBody, isUnwatchable } from './web-streams.js'

/** How long a result may lie about before somebody begins to read it. */
const UNREAD_MS_MAX = 10_000
/** The same for the answer to a `fetch`, of which many callers want no more than the status. */
const ANSWER_UNREAD_MS_MAX = 250

/** A longer array has the rows of a table, and looking at each would take a while. */
const WATCHED_MAX = 1_000

type Over = (error?: Error) => void

/** How results of one kind are watched. Nothing here keeps them from being collected as garbage. */
interface Kind<Source extends object> {
  /** Calls `over` when nothing more will come of it, maybe again; with the error where it ended by one. */
  follow(source: Source, over: Over): void
  isBegun(source: Source): boolean
  /** Whoever reads on gets `reason`. */
  stop(source: Source, reason: Error): void
}

/** What is left to be done of a work that has returned. */
export interface Rest {
  readonly source: object
  readonly kind: Kind<object>
  /** How long it may lie about unread; `undefined` where it goes on by itself, as a file that is written. */
  readonly unreadMsMax: number | undefined
  /** Whether reading it later than that fails, because it would run without the lock. */
  readonly isLateRefused: boolean
}

/**
 * What is left to be done of a work that gave back `value`: nothing where it is done. Promises in an array are
 * waited for, all of them: the others still work when one has failed. That one fails the work.
 *
 * @throws {InvalidArgumentError} naming `field`, where there is something whose end cannot be seen
 */
export async function restsOf(field: string, value: unknown): Promise<Rest[]> {
  if (hasUnwatchableBody(value)) return restsOf(field, [value])
  if (!Array.isArray(value)) return [restOf(field, value)].filter((rest) => rest !== undefined)
  const promises = value.filter((one) => types.isPromise(one))
  const settled = promises.length === 0 ? [] : await Promise.allSettled(promises)
  const results: unknown[] = value.filter((one) => !types.isPromise(one))
  for (const one of settled) {
    if (one.status === 'rejected') throw one.reason
    results.push(one.value)
  }
  if (results.length > WATCHED_MAX) return []
  for (const response of results.filter(hasUnwatchableBody)) await buffer(response)
  return results
    .filter(isObject)
    .map((one) => restOf(field, one))
    .filter((rest) => rest !== undefined)
}

/**
 * What is left to be done of a work that gave back `value`: `undefined` where it is done.
 *
 * @throws {InvalidArgumentError} naming `field`, where there is something whose end cannot be seen
 */
function restOf(field: string, value: unknown): Rest | undefined {
  // Of any other function nobody can tell whether it works or is a handle, such as `unsubscribe`.
  if (types.isAsyncFunction(value) || types.isGeneratorFunction(value)) {
    throw late(field, 'a function that nobody has called', 'call it in the work')
  }
  // Some proxies answer to every name.
  if (!isObject(value) || types.isProxy(value)) return undefined
  const rest = readLater(value)
  if (rest !== undefined) return rest
  if (has(value, 'subscribe') && has(value, 'pipe')) {
    throw late(field, 'an Observable', 'await lastValueFrom(observable) in the work')
  }
  if (isStream(value)) return undefined
  if (Symbol.asyncIterator in value || has(value, 'getReader')) {
    throw late(field, 'something to be iterated', 'read it to its end in the work')
  }
  return undefined
}

function late(field: string, what: string, instead: string): Error {
  const message = `gave back ${what}, which would work when the lock is free again`
  return invalid(
    field,
    `${message}: ${instead}, or give it back inside of an object if it needs no lock`,
  )
}

/** Resolves when the rest is done; rejects with its error. */
function restDone({ kind, source }: Rest): Promise<void> {
  return new Promise((resolve, reject) => {
    kind.follow(source, (error) => {
      if (error === undefined) resolve()
      else reject(error)
    })
  })
}

/**
 * Waits for what a work has begun whose result nobody gets.
 *
 * @throws {InvalidArgumentError} naming `field`, where it gave back something to be read: nobody would read it
 */
export async function allDone(field: string, value: unknown): Promise<void> {
  for (const rest of await restsOf(field, value)) {
    if (rest.unreadMsMax === undefined) {
      await restDone(rest)
    } else if (rest.isLateRefused) {
      throw invalid(field, 'gave back something to be read, which nobody gets: read it in the work')
    }
  }
}

/** Results that were collected before they were read to the end: nobody is at work any more. */
const dropped = new FinalizationRegistry<() => void>((giveUp) => {
  giveUp()
})

/** Gives `guard` back when all `rests` are done, and as a lock whose work is done only where none failed. */
export function keepUntilDone(guard: Guard, rests: readonly Rest[]): void {
  let left = rests.length
  let isDone = true
  const over = (isRestDone: boolean): void => {
    isDone &&= isRestDone
    left -= 1
    if (left > 0) return
    if (isDone) guard.release().catch(() => undefined)
    else guard.abandon()
  }
  for (const rest of rests) watch(guard, rest, over)
}

/** Calls `over` once when nothing more will come of `rest`: with false where it failed or was given up. */
function watch(guard: Guard, rest: Rest, over: (isDone: boolean) => void): void {
  const { kind, unreadMsMax, isLateRefused } = rest
  // The guard is kept as long as its lock, and must not keep the result: no function here may use `rest` itself.
  const source = new WeakRef(rest.source)
  let isOver = false
  const end = (isDone: boolean): void => {
    if (isOver) return
    isOver = true
    clearTimeout(timer)
    guard.signal.removeEventListener('abort', lost)
    dropped.unregister(giveUp)
    over(isDone)
  }
  const giveUp = (): void => {
    end(false)
  }
  const lost = (): void => {
    const left = source.deref()
    if (left !== undefined) kind.stop(left, guard.signal.reason as Error)
  }
  const unread = (): void => {
    const left = source.deref()
    if (left === undefined || kind.isBegun(left)) return
    if (isLateRefused) {
      const message =
        `the lock on ${inspect(guard.resource)} was given back because nobody began to read what ` +
        `its work gave back within ${unreadMsMax} ms`
      kind.stop(left, new NotHeldError(message, { code: 'QUORLOCK_NOT_HELD' }))
      process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_RESULT_NOT_READ' })
    }
    giveUp()
  }
  const timer = unreadMsMax === undefined ? undefined : setTimeout(unread, unreadMsMax).unref()
  guard.signal.addEventListener('abort', lost, { once: true })
  dropped.register(rest.source, giveUp, giveUp)
  restDone(rest).then(() => {
    end(true)
  }, giveUp)
}

/** What has to be read of `value`, or is being written, before its work is done. */
function readLater(value: object): Rest | undefined {
  if (has(value, 'getStream') && has(value, 'getHeaders')) {
    // StreamableFile of NestJS.
    return readLater((value as { getStream(): object }).getStream())
  }
  if ('body' in value && 'bodyUsed' in value && 'status' in value) {
    const { body, url } = value as Response
    const rest = body === null ? undefined : readLater(body)
    // Only a response that `fetch` brought has a URL.
    if (rest === undefined || url === '') return rest
    return { ...rest, unreadMsMax: ANSWER_UNREAD_MS_MAX, isLateRefused: false }
  }
  if (value instanceof ChildProcess) {
    return value.exitCode === null && value.signalCode === null
      ? running(value, PROCESS)
      : undefined
  }
  if (value instanceof Worker) return value.threadId < 0 ? undefined : running(value, THREAD)
  if (value instanceof ReadableStream) {
    return isUnwatchable(value) ? undefined : toBeRead(value, WEB_STREAM)
  }
  if (isStream(value)) return streaming(value)
  return isIterator(value) ? toBeRead(value, ITERATOR) : undefined
}

/** What goes on by itself until it exits. */
function running<Source extends object>(source: Source, kind: Kind<Source>): Rest {
  return { source, kind, unreadMsMax: undefined, isLateRefused: false }
}

function toBeRead<Source extends object>(source: Source, kind: Kind<Source>): Rest {
  return {
    source,
    kind: kind,
    unreadMsMax: UNREAD_MS_MAX,
    isLateRefused: true,
  }
}

function streaming(stream: Readable & Writable): Rest | undefined {
  if (stream.destroyed) return undefined
  // What `http.get` gives back: its answer is still to come. One that may still be written to was not sent.
  if (has(stream, 'onSocket') && stream.writableEnded) return running(stream, REQUEST)
  if (stream.readable) {
    // A socket is a connection and no result. What is written to a transform is to be read from it.
    const isConnection = has(stream, 'write') && !has(stream, '_transform')
    return isConnection ? undefined : toBeRead(stream, NODE_STREAM)
  }
  // What `source.pipe(target)` gives back. Other targets are there to be written to later.
  const isPipedInto = !stream.writableFinished && stream.listenerCount('unpipe') > 0
  return isPipedInto ? { ...toBeRead(stream, NODE_STREAM), unreadMsMax: undefined } : undefined
}

const NODE_STREAM: Kind<Readable> = {
  follow(stream, over) {
    // A listener of `error` itself would hide an error that nobody handles.
    stream.once(errorMonitor, over)
    for (const event of [stream.readable ? 'end' : 'finish', 'close']) {
      stream.once(event, () => {
        over()
      })
    }
  },
  isBegun: (stream) => stream.readableFlowing !== null || Readable.isDisturbed(stream),
  stop: destroy,
}

function destroy(stream: Readable | Writable, reason: Error): void {
  // `pipe` has no listener for the errors of its source, and this one must not end the process.
  if (stream.listenerCount('error') === 0) stream.on('error', () => undefined)
  stream.destroy(reason)
}

const REQUEST: Kind<Writable> = {
  follow(request, over) {
    request.once(errorMonitor, over)
    request.once('close', () => {
      over()
    })
  },
  isBegun: () => true,
  stop: destroy,
}

const WEB_STREAM: Kind<ReadableStream> = {
  follow(stream, over) {
    finished(stream as unknown as NodeJS.ReadableStream, (error) => {
      over(error ?? undefined)
    })
  },
  isBegun: (stream) => stream.locked || Readable.isDisturbed(stream as unknown as Readable),
  stop(stream, reason) {
    // Only its source can fail a stream that is being read. Another one stays locked, so that reading it fails.
    if (stream.locked) return
    stream
      .getReader()
      .cancel(reason)
      .catch(() => undefined)
  },
}

const PROCESS: Kind<ChildProcess> = {
  follow(child, over) {
    child.once('exit', (code, signal) => {
      over(code === 0 ? undefined : exited('process', signal ?? `code ${code}`))
    })
    const emitter: EventEmitter = child
    emitter.on(errorMonitor, (error: Error) => {
      // It could not be started. After any other error, such as a message that was not sent, it still runs.
      if (child.pid === undefined) over(error)
    })
  },
  isBegun: () => true,
  stop(child) {
    child.kill()
  },
}

const THREAD: Kind<Worker> = {
  follow(worker, over) {
    worker.once('exit', (code) => {
      over(code === 0 ? undefined : exited('worker thread', `code ${code}`))
    })
  },
  isBegun: () => true,
  stop(worker) {
    void worker.terminate()
  },
}

function exited(what: string, how: string): Error {
  return new Error(`the ${what} that the work gave back ended with ${how}`)
}

type Step = (this: unknown, value?: unknown) => unknown

interface Steps {
  next: Step
  return?: Step
  throw?: Step
}

interface Reading {
  isBegun: boolean
  reason: Error | undefined
}

const readings = new WeakMap<object, Reading>()

/** Generators, and what else is an iterator. It tells by itself what is read of it, so that it stays who it is. */
const ITERATOR: Kind<Steps> = {
  follow(iterator, over) {
    const reading: Reading = { isBegun: false, reason: undefined }
    readings.set(iterator, reading)
    const isAsync = Symbol.asyncIterator in iterator
    const { next, return: end, throw: fail } = iterator
    // Where an iterator lacks it, who leaves a loop early would not be heard of.
    const ends: Step = (value) => {
      const result = { done: true, value }
      return isAsync ? Promise.resolve(result) : result
    }
    const fails = (error?: unknown): unknown => {
      const reason = error as Error
      if (isAsync) return Promise.reject(reason)
      throw reason
    }
    const watched = (step: Step): Step => {
      return function (value) {
        reading.isBegun = true
        try {
          return seen(context.runInAsyncScope(step, this, value), over)
        } catch (error) {
          over(error as Error)
          throw error
        }
      }
    }
    // The body goes on in the context of its work, and not of whoever reads it.
    const context = new AsyncResource('QuorlockResult')
    const read = watched(next)
    const broken = watched(fail ?? fails)
    define(iterator, 'next', function (value) {
      // Thrown where the body stands, so that its own clean-up runs.
      return reading.reason === undefined
        ? read.call(this, value)
        : broken.call(this, reading.reason)
    })
    define(iterator, 'return', watched(end ?? ends))
    if (fail !== undefined) define(iterator, 'throw', broken)
  },
  isBegun: (iterator) => readings.get(iterator)?.isBegun === true,
  stop(iterator, reason) {
    const reading = readings.get(iterator)
    if (reading !== undefined) reading.reason = reason
  },
}

/** The result of one step; where it is the last one, `over` is told. */
function seen(result: unknown, over: Over): unknown {
  if (types.isPromise(result)) {
    return result.then(
      (value) => seen(value, over),
      (error: unknown) => {
        over(error as Error)
        throw error
      },
    )
  }
  if ((result as IteratorResult<unknown>).done === true) over()
  return result
}

function define(iterator: object, name: keyof Steps, value: Step): void {
  Object.defineProperty(iterator, name, { value, configurable: true, writable: true })
}

/** True for what is its own iterator. A database's cursor has a `next` as well, which is another one. */
function isIterator(value: object): value is Steps {
  if (!has(value, 'next') || !Object.isExtensible(value)) return false
  for (const symbol of [Symbol.asyncIterator, Symbol.iterator] as const) {
    const itself = (value as Partial<Record<symbol, () => unknown>>)[symbol]
    if (typeof itself === 'function') return itself.call(value) === value
  }
  return false
}

function isStream(value: object): value is Readable & Writable {
  return has(value, 'pipe') && has(value, 'on') && has(value, 'listenerCount')
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null
}

function has(value: object, method: string): boolean {
  return typeof (value as Record<string, unknown>)[method] === 'function'
}
