/**
 * Runs the WebAssembly engine on the caller's thread if the process may not start workers, as under Node's permission
 * model.
 */

import { readFileSync } from 'node:fs'

import { encodeCall } from './calls.js'
import type { ProcessIdentity } from './host.js'
import { InlineEngine } from './inline.js'
import { nodeHost } from './node-host.js'
import { processState } from './process-state.js'
import type { Runner } from './runner.js'
import type { Session } from './session.js'
import { webAssembly } from './webassembly.js'

/** The interval of a timer whose only purpose is to keep the process alive. */
const KEEP_ALIVE_MS = 3_600_000

/**
 * The first id of the calls that close clients at exit. These ids count down, so they never collide with other calls.
 */
const FIRST_CLOSE_ID = -1
const CLOSE_LIMIT_MS = 100
/** The number of turns to run at exit. One turn runs only a few dozen tasks, and the event loop schedules no more. */
const EXIT_TURNS = 100

/** An inline engine that keeps the process alive during calls, and releases its locks at exit. */
export class ThreadlessEngine extends InlineEngine implements Runner {
  readonly #session: Session
  #keepAliveTimer: NodeJS.Timeout | undefined

  constructor(file: string, identity: ProcessIdentity, session: Session) {
    const { Module } = webAssembly()
    super(new Module(readFileSync(file)), nodeHost(identity), session)
    this.#session = session
    this.listen(true)
  }

  send(call: string): void {
    this.callSync(call)
  }

  keepAlive(keep: boolean): void {
    clearInterval(this.#keepAliveTimer)
    if (keep) this.#keepAliveTimer = setInterval(() => undefined, KEEP_ALIVE_MS)
  }

  listen(listen: boolean): void {
    processState().exit.off('exit', this.#exit)
    if (listen) processState().exit.on('exit', this.#exit)
  }

  /** Sends the releases when the process exits. It cannot wait for the replies. */
  readonly #exit = (): void => {
    // Cancel waiters first. A lock that was handed to a local waiter would need a second round trip to release.
    this.#session.cancelAll()
    this.#settle()
    this.callSync(encodeCall(this.info.bridge.$, 'closeClients', [FIRST_CLOSE_ID, CLOSE_LIMIT_MS]))
    this.#settle()
  }

  #settle(): void {
    for (let turns = 0; turns < EXIT_TURNS; turns++) this.turn()
  }
}
