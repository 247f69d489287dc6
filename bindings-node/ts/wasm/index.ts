// The engine as WebAssembly behind the names of the native module, in whose place `native/index.js` gives it.
import { statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { hostname } from 'node:os'
import { join, resolve } from 'node:path'

import type * as Native from '../../native/index.js'
import type { Runner } from './runner.js'
import { Session, SessionBridge } from './session.js'
import { EngineThread } from './thread.js'
import type * as Threadless from './threadless.js'

export { NativeAsked, NativeClient, NativeElection, NativeGuard } from './remote.js'

const MODULE = join(__dirname, '../../native/quorlock.wasm')
// An error now, where whoever loads this can do without it.
statSync(MODULE)

/** It ends with this module, because `memory://` nodes last as long as it. */
let session: Session | undefined

/** The engine, which begins when it is first needed, and anew after one that has ended by itself. */
function engine(): Session {
  if (session?.runner.whyEnded !== undefined) {
    session.end()
    session = undefined
  }
  session ??= new Session(run)
  session.runner.listen(true)
  return session
}

function run(hearer: Session): Runner {
  const place = { machine: machine(), process: process.pid }
  try {
    return new EngineThread(MODULE, place, hearer)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_ACCESS_DENIED') throw error
    // Only now: it needs globals that a test runner's sandbox may lack.
    const { ThreadlessEngine } = createRequire(__filename)('./threadless.js') as typeof Threadless
    return new ThreadlessEngine(MODULE, place, hearer)
  }
}

/** What the machine is called; nothing where the program may not ask. */
function machine(): string {
  try {
    return hostname()
  } catch {
    return ''
  }
}

export class Bridge extends SessionBridge {
  noop(id: number): void {
    engine().call(this.toJSON(), 'noop', 0, [id])
  }
}

type Functions = Pick<typeof Native, 'connect' | 'readTicket' | 'invalidArgument' | 'unknownOption'>

/** A function of the engine's. It is no object's, so that the next engine does as well where one has ended unnoticed. */
function called<Name extends keyof Functions>(name: Name): Functions[Name] {
  const call = (given: unknown[]): unknown => engine().call(0, name, 'now', given)
  return ((...given: unknown[]) => {
    const answer = call(given)
    return session?.runner.whyEnded === undefined ? answer : call(given)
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
    'The quorlock command needs the native module, which is not loaded: it cannot run as WebAssembly.',
  )
  return 1
}
