/**
 * Detects unfinished work in event emitters that a locked function returns: Node.js streams, HTTP requests, child
 * processes and workers. The lock is held until that work finishes (see `../deferred-results.ts`).
 *
 * An emitter that existed before the function ran, such as a logger, is not the function's work and may never finish.
 * `Origin` distinguishes the two cases.
 */
import { ChildProcess } from 'node:child_process'
import { errorMonitor, type EventEmitter } from 'node:events'
import { Readable, type Duplex } from 'node:stream'
import { Worker } from 'node:worker_threads'

import type { Origin } from './origin.js'
import { has, UNREAD_MS, type Deferred, type Progress } from './progress.js'

export function isEmitter(value: object): value is EventEmitter {
  return has(value, 'on') && has(value, 'once') && has(value, 'listenerCount')
}

/**
 * Returns the unfinished work of `emitter`, if any. If the lock is lost, the emitter is stopped only if the function
 * created it.
 */
export function deferredEmitter(emitter: EventEmitter, origin: Origin): Deferred | undefined {
  const isNew = origin.isNew(emitter)
  if (has(emitter, 'pipe')) return deferredStream(emitter as Duplex, origin)
  if (isNew === false) return undefined
  if (emitter instanceof ChildProcess) {
    if (emitter.exitCode !== null || emitter.signalCode !== null) return undefined
    return runningWork('a child process', (progress) => {
      progress.attach(emitter, { stop: isNew ? kill : undefined })
      trackProcess(emitter, progress)
    })
  }
  if (!(emitter instanceof Worker) || emitter.threadId < 0) return undefined
  return runningWork('a worker', (progress) => {
    progress.attach(emitter, { stop: isNew ? terminate : undefined })
    emitter.once('exit', (code) => {
      progress.finish(code === 0 ? undefined : exitError('worker thread', `code ${code}`))
    })
  })
}

function deferredStream(stream: Duplex, origin: Origin): Deferred | undefined {
  if (stream.destroyed) return undefined
  const isNew = origin.isNew(stream)
  const isPipedInto = isPipeDestination(stream)
  if (isNew === false) return isPipedInto ? pipesInto(stream, origin) : undefined

  const stop = isNew ? destroy : undefined
  const isSocket = stream.readable && has(stream, 'write') && !has(stream, '_transform')
  if (isSocket && !origin.isProcessOutput(stream)) {
    return (isPipedInto ? pipesInto(stream, origin) : undefined) ?? pendingWrites(stream, stop)
  }
  // `http.get` returns a request that has been sent and is waiting for its response.
  if (has(stream, 'onSocket') && stream.writableEnded) {
    return runningWork('an HTTP request', (progress) => {
      progress.attach(stream, { stop })
      finishOn(stream, ['close'], progress)
    })
  }
  if (stream.readable) {
    if (!isPipedInto && isSink(stream, isNew)) return pendingWrites(stream, stop)
    return {
      name: 'a stream',
      unreadMs: isBeingRead(stream) ? undefined : UNREAD_MS,
      track(progress) {
        progress.attach(stream, { isStarted: isBeingRead, stop })
        finishOn(stream, ['end', 'close'], progress)
        return undefined
      },
    }
  }
  if (!isPipedInto || stream.writableFinished) return pendingWrites(stream, stop)
  return runningWork('a pipe', (progress) => {
    progress.attach(stream, { stop })
    finishOn(stream, ['finish', 'close'], progress)
    // With `{ end: false }` the destination stays open after its last source has ended.
    stream.once('unpipe', function check() {
      queueMicrotask(() => {
        if (stream.listenerCount('unpipe') > 0) stream.once('unpipe', check)
        else if (!stream.writableEnded) progress.finish()
      })
    })
  })
}

/** Tracks a stream on which `end()` was called and that is still flushing its buffer. */
function pendingWrites(stream: Duplex, stop: typeof destroy | undefined): Deferred | undefined {
  if (!stream.writableEnded || stream.writableFinished || stream.errored) return undefined
  return runningWork('a stream', (progress) => {
    progress.attach(stream, { stop })
    finishOn(stream, ['finish', 'close'], progress)
  })
}

/**
 * Returns true if a stream is piped into `stream`. `pipe` listens for all three events. Checking only `unpipe` would
 * also match streams that listen for it themselves, such as winston transports.
 */
function isPipeDestination(stream: Duplex): boolean {
  return ['unpipe', 'finish', 'close'].every((event) => stream.listenerCount(event) > 0)
}

/** Tracks the new sources of a destination that the function did not create, as in `file.pipe(response)`. */
function pipesInto(destination: Duplex, origin: Origin): Deferred | undefined {
  const sources = (origin.sourcesOf(destination) as Readable[]).filter((source) => source.readable)
  if (sources.length === 0) return undefined
  return runningWork('a pipe', (progress) => {
    const open = new Set(sources)
    const onUnpipe = (source: Readable): void => {
      if (!open.delete(source) || open.size > 0) return
      progress.finish(source.errored ?? destination.errored ?? undefined)
    }
    // The listener keeps `open` alive for as long as the destination exists.
    progress.attach(open, { stop: destroyAll })
    destination.on('unpipe', onUnpipe)
    for (const source of sources) {
      source.once('close', () => {
        // An ended destination still has to flush. It emits `unpipe` when it has.
        if (!destination.writableEnded) onUnpipe(source)
      })
    }
    progress.onFinish(() => destination.off('unpipe', onUnpipe))
  })
}

/**
 * Returns true for a stream that forwards whatever is written to it, such as a winston logger that is created on first
 * use. Such a stream has no end to wait for.
 */
function isSink(stream: Duplex, isNew: true | undefined): boolean {
  const { _writableState: state } = stream as { _writableState?: { objectMode?: boolean } }
  return stream.writable && isBeingRead(stream) && (!isNew || state?.objectMode === true)
}

function isBeingRead(stream: Readable): boolean {
  return stream.readableFlowing !== null || Readable.isDisturbed(stream)
}

function runningWork(name: string, track: (progress: Progress) => void): Deferred {
  return {
    name,
    unreadMs: undefined,
    track(progress) {
      track(progress)
      return undefined
    },
  }
}

function finishOn(emitter: EventEmitter, events: readonly string[], progress: Progress): void {
  // A listener for `error` itself would hide an unhandled error.
  emitter.once(errorMonitor, (error: Error) => {
    progress.finish(error)
  })
  for (const event of events) {
    emitter.once(event, () => {
      progress.finish()
    })
  }
}

function trackProcess(child: ChildProcess, progress: Progress): void {
  child.once('exit', (code, signal) => {
    progress.finish(code === 0 ? undefined : exitError('process', signal ?? `code ${code}`))
  })
  const emitter: EventEmitter = child
  emitter.on(errorMonitor, (error: Error) => {
    // Without a pid it failed to start. After other errors, such as a failed `send`, it is still running.
    if (child.pid === undefined) progress.finish(error)
  })
}

function exitError(what: string, status: string): Error {
  return new Error(`the ${what} that the function returned exited with ${status}`)
}

function destroy(stream: Readable, reason: Error): void {
  // `pipe` does not listen for errors of its source, and this error must not crash the process.
  if (stream.listenerCount('error') === 0) stream.on('error', () => undefined)
  stream.destroy(reason)
}

function destroyAll(streams: Set<Readable>, reason: Error): void {
  for (const stream of streams) destroy(stream, reason)
}

function kill(child: ChildProcess): void {
  child.kill()
}

function terminate(worker: Worker): void {
  void worker.terminate()
}
