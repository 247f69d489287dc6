/**
 * Runs the WebAssembly engine on a worker thread, so that locks are renewed even while the event loop is blocked.
 *
 * This is the caller's side, and `worker.cts` is the thread's. Asynchronous results arrive as messages. For a
 * synchronous call such as `guard.isHeld`, this thread blocks in `Atomics.wait` until the worker has replied.
 */

import { AsyncResource } from 'node:async_hooks'
import { EventEmitter } from 'node:events'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { MessageChannel, receiveMessageOnPort, Worker } from 'node:worker_threads'

import type { ModuleInfo } from './engine.js'
import type { ProcessIdentity } from './host.js'
import { nextTick, processState } from './process-state.js'
import type { EngineListener, Runner } from './runner.js'
import type { WorkerData, WorkerMessage, Reply } from './worker.cjs'

/** The maximum time that closing the clients may delay the process's exit. */
const EXIT_MAX_MS = 150

/**
 * The worker has 100 slices of 100 ms to reply. With one long timeout, a process that was suspended while it waited
 * would time out as soon as it resumed.
 */
const SLICE_MS = 100
const SLICES_MAX = 100

/** The async context in which this module was loaded. The worker must not retain the context of its first caller. */
const loadContext = new AsyncResource('QuorlockEngine')

/**
 * Returns the worker's Node.js flags. It preloads only Yarn Plug'n'Play, which it needs to read this package from a
 * zip.
 */
function preloads(): string[] {
  if (process.versions.pnp === undefined) return []
  return ['--require', createRequire(__filename).resolve('pnpapi')]
}

/** The handle of an engine on a worker thread. */
export class EngineThread implements Runner {
  readonly info: ModuleInfo
  readonly #worker: Worker
  /**
   * Relays the worker's events. The worker references only this emitter, so it does not keep `this` alive unless
   * listeners are attached.
   */
  readonly #events = new EventEmitter()
  readonly #listener: EngineListener
  readonly #replies: MessageChannel
  readonly #replied = new Int32Array(new SharedArrayBuffer(4))
  readonly #closed = new Int32Array(new SharedArrayBuffer(4))
  /** The number of synchronous replies received so far. */
  #repliesReceived = 0
  #calls: string[] = []
  #isBatching = false
  #isListening = false
  #stopReason: string | undefined

  constructor(file: string, identity: ProcessIdentity, listener: EngineListener) {
    this.#listener = listener
    this.#replies = new MessageChannel()
    const workerData: WorkerData = {
      file,
      identity,
      replied: this.#replied,
      closed: this.#closed,
      replies: this.#replies.port2,
    }
    this.#worker = loadContext.runInAsyncScope(
      () =>
        new Worker(join(__dirname, 'worker.cjs'), {
          name: 'quorlock',
          workerData: workerData,
          transferList: [this.#replies.port2],
          execArgv: preloads(),
          // Pass no other variables, so that the worker does not load the modules in NODE_OPTIONS.
          env: caVariables(),
        }),
    )
    const events = this.#events
    for (const name of ['message', 'error', 'exit']) {
      this.#worker.on(name, events.emit.bind(events, `worker-${name}`))
    }
    // Node.js pipes a worker's output. That endless pipe would keep the lock of a function that returns the destination.
    for (const name of ['stdout', 'stderr'] as const) {
      // Other runtimes may have no such stream. A closure as the listener would keep this module alive.
      const output = this.#worker[name] as Worker[typeof name] | null
      output?.unpipe(process[name]).on('data', process[name].write.bind(process[name])).resume()
    }
    this.#worker.unref()
    const begun = this.#reply()
    if (begun === undefined)
      throw new Error(`Quorlock's WebAssembly engine cannot start: ${this.stopReason ?? ''}`)
    this.info = JSON.parse(begun) as ModuleInfo
    processState().left.register(this, this.#worker)
    this.listen(true)
  }

  /** Why the engine stopped, or `undefined` while it is running. */
  get stopReason(): string | undefined {
    return this.#stopReason
  }

  /**
   * Attaches or removes the listeners. Without listeners, this object can be garbage-collected, which stops the thread.
   */
  listen(listen: boolean): void {
    if (listen === this.#isListening) return
    this.#isListening = listen
    if (!listen) {
      this.#events.removeAllListeners()
      processState().exit.off('exit', this.#exit)
      return
    }
    this.#events.on('worker-message', (batch: string) => {
      this.#listener.onBatch(batch)
    })
    this.#events.on('worker-error', (error: unknown) => {
      this.#stopReason ??= String(error)
    })
    this.#events.on('worker-exit', () => {
      this.#stopReason ??= 'its worker thread was terminated'
      this.#listener.onStopped()
    })
    processState().exit.on('exit', this.#exit)
  }

  /** Sets whether the worker keeps the process alive, which it must while a call is pending. */
  keepAlive(keep: boolean): void {
    if (keep) this.#worker.ref()
    else this.#worker.unref()
  }

  /**
   * Sends a call without waiting for a result. The first call is sent immediately, because the caller may block the
   * event loop next. Further calls in the same tick are sent as one batch.
   */
  send(call: string): void {
    this.#calls.push(call)
    if (this.#isBatching) return
    this.#isBatching = true
    this.#post('send')
    nextTick(() => {
      this.#isBatching = false
      if (this.#calls.length > 0) this.#post('send')
    })
  }

  /**
   * Sends a call after all queued calls, and blocks until its result arrives. Returns `undefined` if the engine has
   * stopped.
   */
  callSync(call: string): string | undefined {
    this.#calls.push(call)
    this.#post('ask')
    return this.#reply()
  }

  /** Closes all clients when the process exits, and waits up to `EXIT_MAX_MS` for their locks to be released. */
  readonly #exit = (): void => {
    this.#post('exit')
    Atomics.wait(this.#closed, 0, 0, EXIT_MAX_MS)
  }

  /**
   * Waits for the next reply. A wake-up may be spurious: the worker increments the counter before it notifies, so the
   * notification can belong to a reply that was already received.
   */
  #hasRepliedWithin(limitMs: number): boolean {
    while (Atomics.load(this.#replied, 0) === this.#repliesReceived) {
      if (Atomics.wait(this.#replied, 0, this.#repliesReceived, limitMs) === 'timed-out')
        return false
    }
    return true
  }

  #post(kind: WorkerMessage[0]): void {
    const message: WorkerMessage = [kind, `[${this.#calls.join()}]`]
    this.#calls = []
    this.#worker.postMessage(message)
  }

  #reply(): string | undefined {
    if (this.#stopReason !== undefined) return undefined
    let slices = 0
    while (!this.#hasRepliedWithin(SLICE_MS)) {
      if (++slices < SLICES_MAX) continue
      this.#stopReason = 'its worker thread is not responding'
      void this.#worker.terminate()
      return undefined
    }
    const received = receiveMessageOnPort(this.#replies.port1)
    const [result, error, hasEnded] = (received?.message ?? [
      '',
      'its worker thread was terminated',
      true,
    ]) as Reply
    if (hasEnded === true) {
      this.#stopReason = error
      return undefined
    }
    // The shared count wraps around at 32 bits.
    this.#repliesReceived = (this.#repliesReceived + 1) | 0
    if (error !== undefined) throw new TypeError(error)
    return result
  }
}

/** Returns the environment variables that name trusted CAs. The engine's thread reads them for TLS connections. */
function caVariables(): Record<string, string> {
  // Deno uses its own CA store, and reading a variable would require --allow-env.
  if ('Deno' in globalThis) return {}
  const { SSL_CERT_FILE = '', SSL_CERT_DIR = '', NODE_EXTRA_CA_CERTS = '' } = process.env
  return { SSL_CERT_FILE, SSL_CERT_DIR, NODE_EXTRA_CA_CERTS }
}
