/**
 * Suspends a request of a guide's server at a step of its transaction, without changing the guide's code.
 *
 * Prints `NAME STEP` when the request with the header `Test-Name: NAME` reaches a step. The request waits at the step in
 * its header `Test-Wait`, until the test writes a line to the standard input.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'

/** The steps, each with the statement that comes next. The last step, `committed`, follows the commit. */
const NEXT_STATEMENTS = {
  acquired: /^(BEGIN|START TRANSACTION)/,
  begun: /^INSERT INTO quorlock_fences/,
  fenced: /^SELECT .*invoices/,
  read: /^UPDATE .?invoices/,
  written: /^COMMIT/,
}

interface Connection {
  query(sql: string, ...rest: unknown[]): Promise<unknown>
}

const requests = new AsyncLocalStorage<IncomingHttpHeaders>()

subscribe('http.server.request.start', (message) => {
  requests.enterWith((message as { request: IncomingMessage }).request.headers)
})
process.stdin.setMaxListeners(0).resume()

/** Adds the steps to the `query` method of a connection class. */
export function addBreakpoints(prototype: object): void {
  const connection = prototype as Connection
  const { query } = connection
  connection.query = async function (sql, ...rest) {
    for (const [step, statement] of Object.entries(NEXT_STATEMENTS)) {
      if (statement.test(sql)) await reach(step)
    }
    const result = await query.call(this, sql, ...rest)
    if (sql === 'COMMIT') await reach('committed')
    return result
  }
}

async function reach(step: string): Promise<void> {
  const headers = requests.getStore() ?? {}
  console.log(headers['test-name'], step)
  if (headers['test-wait'] === step) await once(process.stdin, 'data')
}
