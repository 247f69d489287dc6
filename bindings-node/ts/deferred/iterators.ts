/**
 * Detects lazy results of a locked function, whose code runs only when the caller consumes them: generators, other
 * iterators, async iterables and Observables. The lock is held until they finish (see `../deferred-results.ts`).
 *
 * There is no way to know whether the function created such an object, so it may be shared with other code and must not
 * be stopped. The caller gets a wrapper of a generator or an Observable, and only the wrapper fails if the lock is
 * lost. Other iterables are only observed.
 */
import { AsyncResource } from 'node:async_hooks'
import { types } from 'node:util'

import { NotHeldError } from '../errors.js'
import { has, tagOf, UNREAD_MS, type Deferred, type Progress } from './progress.js'
import { isLazyObservable } from './unstarted.js'

type Step = (value?: unknown) => unknown

interface Steps {
  next: Step
  return?: Step
  throw?: Step
}

interface Subscriber {
  error(reason: unknown): void
  add(teardown: () => void): void
}

interface Observable {
  subscribe(subscriber: Subscriber): unknown
  lift(operator: (this: Subscriber, source: Observable) => unknown): object
}

/** Built-in iterators over data that is already in memory. */
const IN_MEMORY = /^(Array|Map|Set|String|RegExp String|Headers|URLSearchParams|FormData) Iterator$/

/** Returns the unfinished work of `value` if it is an iterator, an async iterable or an Observable. */
export function deferredIterable(value: object): Deferred | undefined {
  // The tag also matches the wrapper that a nested lock returned.
  if (has(value, 'throw') && tagOf(value).endsWith('Generator')) {
    return lazy('a generator', (progress) => wrapGenerator(value as Required<Steps>, progress))
  }
  if (has(value, 'subscribe') && has(value, 'lift')) {
    if (!isLazyObservable(value)) return undefined
    return lazy('an Observable', (progress) => wrapObservable(value as Observable, progress))
  }
  const isAsync = has(value, Symbol.asyncIterator)
  const isIterator = has(value, 'next') && has(value, Symbol.iterator)
  if (!(isAsync || isIterator) || IN_MEMORY.test(tagOf(value))) return undefined
  return lazy('an iterable', (progress) => {
    observeIterable(value, isAsync ? Symbol.asyncIterator : Symbol.iterator, progress)
    return undefined
  })
}

function lazy(name: string, track: Deferred['track']): Deferred {
  return { name, unreadMs: UNREAD_MS, track }
}

function wrapGenerator(generator: Required<Steps>, progress: Progress): object {
  const steps = reportingSteps(generator, Symbol.asyncIterator in generator, progress)
  const next: Step = (value) => {
    if (progress.reason === undefined) return steps.next(value)
    // Throwing into a started generator runs its `finally` blocks.
    if (progress.isStarted) return steps.throw(progress.reason)
    return fail(progress.reason, Symbol.asyncIterator in generator)
  }
  const wrapper = Object.create(generator) as object
  override(wrapper, { ...steps, next })
  progress.attach(wrapper)
  return wrapper
}

/** Keeps the state of an observation alive for as long as the iterable or its iterator is. */
const observations = new WeakMap<object, object>()

/** Instruments `iterable` to report the progress of its first iteration, and removes the instrumentation afterwards. */
function observeIterable(iterable: object, symbol: symbol, progress: Progress): void {
  const isAsync = symbol === Symbol.asyncIterator
  const iterate = Reflect.get(iterable, symbol) as (...args: unknown[]) => Steps
  const restores: (() => void)[] = []
  const observe = (iterator: Steps): void => {
    observations.set(iterator, restores)
    restores.unshift(override(iterator, reportingSteps(iterator, isAsync, progress)))
  }
  // A database cursor also has `next`, which returns rows instead of iterator results.
  const isIterator = has(iterable, 'next')
  if (isIterator && iterate.call(iterable) === iterable) {
    observe(iterable as Steps)
  } else {
    const observed = (...args: unknown[]): Steps => {
      const iterator = iterate.apply(iterable, args)
      observe(iterator)
      return iterator
    }
    restores.unshift(override(iterable, { [symbol]: observed }))
  }
  observations.set(iterable, restores)
  progress.attach(restores)
  restoreWhenFinished(new WeakRef(restores), progress)
}

function restoreWhenFinished(restores: WeakRef<(() => void)[]>, progress: Progress): void {
  progress.onFinish(() => {
    for (const restore of restores.deref() ?? []) restore()
  })
}

/** Returns wrappers of the methods of `iterator` that report its start and end to `progress`. */
function reportingSteps(iterator: Steps, isAsync: boolean, progress: Progress): Required<Steps> {
  // The body continues in the async context of the locked function, not in that of the reader.
  const context = new AsyncResource('QuorlockResult')
  const failed = (error: unknown): never => {
    progress.finish(error instanceof Error ? error : new Error(String(error)))
    throw error
  }
  const returned = (result: unknown): unknown => {
    if (types.isPromise(result)) return result.then(returned, failed)
    if ((result as IteratorResult<unknown> | undefined)?.done === true) progress.finish()
    return result
  }
  const reporting =
    (step: Step): Step =>
    (value) => {
      progress.start()
      try {
        return returned(context.runInAsyncScope(step, iterator, value))
      } catch (error) {
        return failed(error)
      }
    }
  // Without `return`, a `break` out of a loop would go unnoticed.
  const close: Step = (value) => {
    const result = { done: true, value }
    return isAsync ? Promise.resolve(result) : result
  }
  return {
    next: reporting(iterator.next),
    return: reporting(iterator.return ?? close),
    throw: reporting(iterator.throw ?? ((error) => fail(error as Error, isAsync))),
  }
}

function fail(error: Error, isAsync: boolean): Promise<never> {
  if (isAsync) return Promise.reject(error)
  throw error
}

/** Defines `methods` on `target`, unless it is frozen. Returns a function that undoes this. */
function override(target: object, methods: object): () => void {
  const replaced = Reflect.ownKeys(methods).map((key) => {
    const before = Reflect.getOwnPropertyDescriptor(target, key)
    const value: unknown = Reflect.get(methods, key)
    Reflect.defineProperty(target, key, { value, configurable: true, writable: true })
    return [key, before] as const
  })
  return () => {
    for (const [key, before] of replaced) {
      if (before === undefined) Reflect.deleteProperty(target, key)
      else Reflect.defineProperty(target, key, before)
    }
  }
}

function wrapObservable(observable: Observable, progress: Progress): object {
  const subscribers = new Set<Subscriber>()
  const context = new AsyncResource('QuorlockResult')
  progress.attach(subscribers, { stop: failSubscribers })
  // `lift` creates an Observable with the application's own copy of RxJS.
  return observable.lift(function (source) {
    if (progress.reason !== undefined) {
      this.error(progress.reason)
      return undefined
    }
    progress.start()
    subscribers.add(this)
    this.add(() => {
      subscribers.delete(this)
      if (subscribers.size > 0) return
      const message =
        'the lock was released when the first subscription to this Observable ended. ' +
        'To subscribe again, call the locked function again'
      progress.reason ??= new NotHeldError(message, { code: 'QUORLOCK_NOT_HELD' })
      progress.finish()
    })
    return context.runInAsyncScope(() => source.subscribe(this))
  })
}

function failSubscribers(subscribers: Set<Subscriber>, reason: Error): void {
  for (const subscriber of subscribers) subscriber.error(reason)
}
