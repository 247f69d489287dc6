import { AsyncResource } from 'node:async_hooks'
import { EventEmitter } from 'node:events'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { MessageChannel, receiveMessageOnPort, Worker } from 'node:worker_threads'

import type { Begun } from './engine.js'
import type { Place } from './host.js'
import { nextTick, outside } from './outside.js'
import type { Hearer, Runner } from './runner.js'
import type { Beginning, Order, Reply } from './worker.cjs'

/** How long a process that exits is kept at most. */
const EXIT_MAX_MS = 150

/**
 * How long the thread may take for a reply, in slices: a process that was stopped for longer goes on in the midst of one.
 */
const SLICE_MS = 100
const SLICES_MAX = 100

/** The context of whoever loads this, and not of the caller who happens to need the engine first. */
const loading = new AsyncResource('QuorlockEngine')

/** The thread loads nothing of the program's, except Yarn's Plug'n'Play: this package is in an archive then. */
function preloads(): string[] {
  if (process.versions.pnp === undefined) return []
  return ['--require', createRequire(__filename).resolve('pnpapi')]
}

/** An engine on a thread of its own. */
export class EngineThread implements Runner {
  readonly begun: Begun
  readonly #worker: Worker
  /** What the worker tells. It belongs to Node, so that a thread keeps this copy of the module only while it listens. */
  readonly #events = new EventEmitter()
  readonly #hearer: Hearer
  readonly #replies: MessageChannel
  readonly #replied = new Int32Array(new SharedArrayBuffer(4))
  readonly #closed = new Int32Array(new SharedArrayBuffer(4))
  /** How many replies were taken. */
  #taken = 0
  #calls: string[] = []
  #isGathering = false
  #isListening = false
  #whyEnded: string | undefined

  constructor(file: string, place: Place, hearer: Hearer) {
    this.#hearer = hearer
    this.#replies = new MessageChannel()
    const beginning: Beginning = {
      file,
      place,
      replied: this.#replied,
      closed: this.#closed,
      replies: this.#replies.port2,
    }
    this.#worker = loading.runInAsyncScope(
      () =>
        new Worker(join(__dirname, 'worker.cjs'), {
          name: 'quorlock',
          workerData: beginning,
          transferList: [this.#replies.port2],
          execArgv: preloads(),
          // The thread gets no other variables, so that it does not load what NODE_OPTIONS names.
          env: caVariables(),
        }),
    )
    const events = this.#events
    for (const name of ['message', 'error', 'exit']) {
      this.#worker.on(name, events.emit.bind(events, `worker-${name}`))
    }
    this.#worker.unref()
    const begun = this.#reply()
    if (begun === undefined) throw new Error(`the engine cannot start: ${this.whyEnded ?? ''}`)
    this.begun = JSON.parse(begun) as Begun
    outside().left.register(this, this.#worker)
    this.listen(true)
  }

  /** Why there is no engine any more, if so. */
  get whyEnded(): string | undefined {
    return this.#whyEnded
  }

  /** Whether anybody needs to hear of the engine. While nobody does, this can be collected, which ends the thread. */
  listen(listen: boolean): void {
    if (listen === this.#isListening) return
    this.#isListening = listen
    if (!listen) {
      this.#events.removeAllListeners()
      outside().exit.off('exit', this.#exit)
      return
    }
    this.#events.on('worker-message', (answers: string) => {
      this.#hearer.hear(answers)
    })
    this.#events.on('worker-error', (error: unknown) => {
      this.#whyEnded ??= String(error)
    })
    this.#events.on('worker-exit', () => {
      this.#whyEnded ??= 'its thread was ended'
      this.#hearer.end()
    })
    outside().exit.on('exit', this.#exit)
  }

  /** Whether the process has to go on because somebody waits for an answer. */
  keepAlive(keep: boolean): void {
    if (keep) this.#worker.ref()
    else this.#worker.unref()
  }

  /**
   * Makes a call that returns nothing. The first goes at once, because the caller's loop may be blocked next; those that
   * follow leave together, once all that is ready to run has run.
   */
  send(call: string): void {
    this.#calls.push(call)
    if (this.#isGathering) return
    this.#isGathering = true
    this.#order('send')
    nextTick(() => {
      this.#isGathering = false
      if (this.#calls.length > 0) this.#order('send')
    })
  }

  /** Makes a call behind all earlier ones, and waits for what it returns: nothing where the engine has ended. */
  ask(call: string): string | undefined {
    this.#calls.push(call)
    this.#order('ask')
    return this.#reply()
  }

  /** Closes all clients, and waits for that as long as a process may that exits. */
  readonly #exit = (): void => {
    this.#order('exit')
    Atomics.wait(this.#closed, 0, 0, EXIT_MAX_MS)
  }

  /**
   * Waits for the next reply. Being woken proves nothing: the thread counts a reply first and notifies afterwards, by which
   * time this side may have taken it and be waiting for the next.
   */
  #hasRepliedWithin(limitMs: number): boolean {
    while (Atomics.load(this.#replied, 0) === this.#taken) {
      if (Atomics.wait(this.#replied, 0, this.#taken, limitMs) === 'timed-out') return false
    }
    return true
  }

  #order(kind: Order[0]): void {
    const order: Order = [kind, `[${this.#calls.join()}]`]
    this.#calls = []
    this.#worker.postMessage(order)
  }

  #reply(): string | undefined {
    if (this.#whyEnded !== undefined) return undefined
    let slices = 0
    while (!this.#hasRepliedWithin(SLICE_MS)) {
      if (++slices < SLICES_MAX) continue
      this.#whyEnded = 'its thread does not answer'
      void this.#worker.terminate()
      return undefined
    }
    const received = receiveMessageOnPort(this.#replies.port1)
    const [answer, error, hasEnded] = (received?.message ?? [
      '',
      'its thread was ended',
      true,
    ]) as Reply
    if (hasEnded === true) {
      this.#whyEnded = error
      return undefined
    }
    // The shared count wraps around at 32 bits.
    this.#taken = (this.#taken + 1) | 0
    if (error !== undefined) throw new TypeError(error)
    return answer
  }
}

/** Returns the environment variables that name trusted CAs. The engine's thread reads them for TLS connections. */
function caVariables(): Record<string, string> {
  const { SSL_CERT_FILE = '', SSL_CERT_DIR = '', NODE_EXTRA_CA_CERTS = '' } = process.env
  return { SSL_CERT_FILE, SSL_CERT_DIR, NODE_EXTRA_CA_CERTS }
}
