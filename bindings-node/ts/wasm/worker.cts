/**
 * The worker thread that runs the WebAssembly engine, so that locks are renewed while the main event loop is blocked.
 *
 * `thread.ts` starts it and sends it calls. Asynchronous results go back through the parent port. Synchronous results
 * go through a separate port, with a shared counter that the caller waits on.
 */

import { parentPort, workerData, type MessagePort } from 'node:worker_threads'

import type { ProcessIdentity } from './host.js'

/** The `workerData` of the thread. */
export interface WorkerData {
  readonly file: string
  readonly identity: ProcessIdentity
  /** The number of synchronous replies sent. The caller waits on it with `Atomics.wait`. */
  readonly replied: Int32Array
  /**
   * Set to 1 once the clients have closed at exit. It is separate from `replied`, because a call from a later `exit`
   * handler would mistake it for its own reply.
   */
  readonly closed: Int32Array
  readonly replies: MessagePort
}

/**
 * A message to the thread, with a JSON array of calls. `send` expects no reply, and `ask` expects the last call's
 * result. `exit` closes all clients because the process is exiting. `end` closes them and stops the thread.
 */
export type WorkerMessage = readonly [kind: 'send' | 'ask' | 'exit' | 'end', calls: string]

/** The reply to `ask`. `hasEnded` is true if the engine has crashed. */
export type Reply = readonly [answer: string, error?: string, hasEnded?: boolean]

/**
 * The first id of the calls that close clients at exit. These ids count down, so they never collide with other calls.
 */
const FIRST_CLOSE_ID = -1

/** The timeout for releasing locks when the process exits. */
const EXIT_LIMIT_MS = 100

const { file, identity, replied, closed, replies } = workerData as WorkerData
const port = parentPort as unknown as MessagePort

// Wake a blocked caller if this thread dies. The handlers come before the imports below, because those can fail too.
process.on('exit', wake)
process.on('uncaughtExceptionMonitor', (error) => {
  reply(['', String(error), true])
})

import { readFileSync } from 'node:fs'

import { Engine } from './engine.js'
import { nodeHost } from './node-host.js'
import { webAssembly } from './webassembly.js'

/** The number of clients that must still close before the process or this thread can exit. */
let closing = 0
let isEnding = false

const { Module } = webAssembly()
const engine = new Engine(new Module(readFileSync(file)), nodeHost(identity), (json) => {
  if (closing === 0) {
    port.postMessage(json)
    return
  }
  const batch = JSON.parse(json) as unknown[]
  closing -= batch.filter(
    (value, index) => index % 3 === 1 && (value as number) <= FIRST_CLOSE_ID,
  ).length
  if (closing === 0) finish()
})

function finish(): void {
  if (isEnding) process.exit()
  Atomics.store(closed, 0, 1)
  Atomics.notify(closed, 0)
}

function reply(message: Reply): void {
  replies.postMessage(message)
  wake()
}

function wake(): void {
  Atomics.add(replied, 0, 1)
  Atomics.notify(replied, 0)
}

port.on('message', ([kind, calls]: WorkerMessage) => {
  if (kind === 'send') {
    engine.callAndTurn(calls)
  } else if (kind === 'ask') {
    try {
      reply([engine.call(calls)])
    } catch (error) {
      // `TypeError` means a malformed call. Any other error is a crash of the engine.
      if (!(error instanceof TypeError)) throw error
      reply(['', error.message])
    }
  } else {
    isEnding = kind === 'end'
    engine.call(calls)
    const { $: bridge } = engine.info.bridge
    closing = Number(
      engine.call(JSON.stringify([[bridge, 'closeClients', FIRST_CLOSE_ID, EXIT_LIMIT_MS]])),
    )
    if (closing === 0) finish()
  }
})

reply([JSON.stringify(engine.info)])
