// The thread that has the engine, so that it goes on where the caller's loop is blocked.
import { parentPort, workerData, type MessagePort } from 'node:worker_threads'

import type { Place } from './host.js'

/** What the thread begins with. */
export interface Beginning {
  readonly file: string
  readonly place: Place
  /** Counts what was replied to those who wait for it. */
  readonly replied: Int32Array
  /** Set once the clients are closed at exit. It is not a reply: a later `exit` handler would take that for its own. */
  readonly closed: Int32Array
  readonly replies: MessagePort
}

/** What the thread is told: calls in JSON, whether somebody waits for the last one, or that process or thread end. */
export type Order = readonly [kind: 'send' | 'ask' | 'exit' | 'end', calls: string]

/** What somebody hears who waits; `hasEnded` where there will be no more of it. */
export type Reply = readonly [answer: string, error?: string, hasEnded?: boolean]

/** The calls that close clients at the exit are numbered down from here. */
const CLOSING = -1

/** How long a process that exits may be kept to give its locks back. */
const EXIT_LIMIT_MS = 100

const { file, place, replied, closed, replies } = workerData as Beginning
const port = parentPort as unknown as MessagePort

// Whoever waits for a reply must not do so for ever, nor where one of the imports below fails.
process.on('exit', wake)
process.on('uncaughtExceptionMonitor', (error) => {
  reply(['', String(error), true])
})

import { readFileSync } from 'node:fs'

import { Engine } from './engine.js'
import { nodeHost } from './node-host.js'
import { webAssembly } from './webassembly.js'

/** How many clients have yet to close before the process may end, or this thread. */
let closing = 0
let isEnding = false

const { Module } = webAssembly()
const engine = new Engine(new Module(readFileSync(file)), nodeHost(place), (answers) => {
  if (closing === 0) {
    port.postMessage(answers)
    return
  }
  const batch = JSON.parse(answers) as unknown[]
  closing -= batch.filter((value, index) => index % 3 === 1 && (value as number) <= CLOSING).length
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

port.on('message', ([kind, calls]: Order) => {
  if (kind === 'send') {
    engine.callAndTurn(calls)
  } else if (kind === 'ask') {
    try {
      reply([engine.call(calls)])
    } catch (error) {
      // Whatever else it is, the engine cannot go on after it.
      if (!(error instanceof TypeError)) throw error
      reply(['', error.message])
    }
  } else {
    isEnding = kind === 'end'
    engine.call(calls)
    const { $: bridge } = engine.begun.bridge
    closing = Number(
      engine.call(JSON.stringify([[bridge, 'closeClients', CLOSING, EXIT_LIMIT_MS]])),
    )
    if (closing === 0) finish()
  }
})

reply([JSON.stringify(engine.begun)])
