// The engine as WebAssembly behind the names of the native module, in a Cloudflare Worker.
import { written } from '../calls.js'
import { Engine } from '../engine.js'
import { CLASSES, Remote } from '../remote.js'
import { Session, SessionBridge } from '../session.js'
import { idleHost, workerHost } from './host.js'
import { OUTSIDE_REQUEST } from './limits.js'
import { canMarkRequests, isInRequest } from './request.js'
import { RequestEngine } from './runner.js'
import type { Dial } from './sockets.js'

/** What stands for the native module. Only an ES module can import its arguments: `loader/workerd.mjs`. */
export function moduleOf(module: object, dial: Dial): object {
  if (!canMarkRequests()) {
    throw new Error('quorlock needs nodejs_compat and a compatibility_date of 2026-03-17 or later')
  }
  let idle: Engine | undefined
  const pure =
    (name: string) =>
    (...given: unknown[]): unknown => {
      idle ??= new Engine(module, idleHost(dial), () => undefined)
      return JSON.parse(idle.call(`[${written(0, name, given)}]`))
    }
  return {
    ...CLASSES,
    Bridge: SessionBridge,
    readTicket: pure('readTicket'),
    invalidArgument: pure('invalidArgument'),
    unknownOption: pure('unknownOption'),
    // An engine for each client: a shared one would write to the sockets of one request in the turn of another.
    connect(...given: unknown[]): unknown {
      if (!isInRequest()) return OUTSIDE_REQUEST
      const session = new Session((own) => new RequestEngine(module, workerHost(dial), own))
      const made = session.call(0, 'connect', 'now', given)
      if (!(made instanceof Remote)) session.runner.listen(false)
      return made
    },
  }
}
