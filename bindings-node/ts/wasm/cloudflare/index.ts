/**
 * The WebAssembly engine for Cloudflare Workers, with the same exports as the native addon.
 *
 * A Worker's sockets and timers belong to the request or Durable Object that created them, so each client gets a
 * separate engine.
 */

import { encodeCall } from '../calls.js'
import { Engine } from '../engine.js'
import { CLASSES, Remote } from '../proxies.js'
import { Session, SessionBridge } from '../session.js'
import { idleHost, workerHost } from './host.js'
import { OUTSIDE_REQUEST } from './limits.js'
import { canMarkRequests, isInRequest } from './request.js'
import { RequestEngine } from './runner.js'
import type { Dial } from './sockets.js'

/**
 * Returns the replacement for the native addon. `loader/workerd.mjs` passes in the compiled module and the socket
 * function, which only an ES module can import.
 */
export function moduleOf(module: object, dial: Dial): object {
  if (!canMarkRequests()) {
    throw new Error('quorlock needs nodejs_compat and a compatibility_date of 2026-03-17 or later')
  }
  let idle: Engine | undefined
  const pure =
    (name: string) =>
    (...args: unknown[]): unknown => {
      idle ??= new Engine(module, idleHost(dial), () => undefined)
      return JSON.parse(idle.call(`[${encodeCall(0, name, args)}]`))
    }
  return {
    ...CLASSES,
    Bridge: SessionBridge,
    readTicket: pure('readTicket'),
    verdictOf: pure('verdictOf'),
    invalidArgument: pure('invalidArgument'),
    unknownOption: pure('unknownOption'),
    // A shared engine would write to one request's sockets while it runs in another request.
    connect(...args: unknown[]): unknown {
      if (!isInRequest()) return OUTSIDE_REQUEST
      const session = new Session((own) => new RequestEngine(module, workerHost(dial), own))
      const client = session.call(0, 'connect', 'now', args)
      if (!(client instanceof Remote)) session.runner.listen(false)
      return client
    },
  }
}
