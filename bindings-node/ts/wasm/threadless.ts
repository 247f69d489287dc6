import { readFileSync } from 'node:fs'

import { written } from './calls.js'
import type { Place } from './host.js'
import { InlineEngine } from './inline.js'
import { nodeHost } from './node-host.js'
import { outside } from './outside.js'
import type { Runner } from './runner.js'
import type { Session } from './session.js'
import { webAssembly } from './webassembly.js'

/** A timer that only keeps the process alive. */
const KEEP_ALIVE_MS = 3_600_000

/** The calls that close clients at exit are numbered down from here. */
const CLOSING = -1
const CLOSE_LIMIT_MS = 100
/** A turn ends after some dozens of tasks, and no event loop gives another at exit. */
const EXIT_TURNS = 100

/** The engine of a process that may start no thread. */
export class ThreadlessEngine extends InlineEngine implements Runner {
  readonly #session: Session
  #keeper: NodeJS.Timeout | undefined

  constructor(file: string, place: Place, session: Session) {
    const { Module } = webAssembly()
    super(new Module(readFileSync(file)), nodeHost(place), session)
    this.#session = session
    this.listen(true)
  }

  send(call: string): void {
    this.ask(call)
  }

  keepAlive(keep: boolean): void {
    clearInterval(this.#keeper)
    if (keep) this.#keeper = setInterval(() => undefined, KEEP_ALIVE_MS)
  }

  listen(listen: boolean): void {
    outside().exit.off('exit', this.#exit)
    if (listen) outside().exit.on('exit', this.#exit)
  }

  /** Sends the releases, whose answers nobody can wait for. */
  readonly #exit = (): void => {
    // Waiters leave first: a lock that is passed on to one of them would take a second round to give back.
    this.#session.cancelAll()
    this.#settle()
    this.ask(written(this.begun.bridge.$, 'closeClients', [CLOSING, CLOSE_LIMIT_MS]))
    this.#settle()
  }

  #settle(): void {
    for (let turns = 0; turns < EXIT_TURNS; turns++) this.turn()
  }
}
