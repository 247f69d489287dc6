// Calls a publisher of docs/guides/other-queues.md, with short tickets. Arguments: the recipe, and one of these modes.
//
// - `crash`: publishes the invoices 0 to 5, and is killed. Invoice 0 gets an invalid ticket. The kill comes before the
//   send of invoice 1, and between the send of invoice 2 and its confirmation.
// - `pass`: publishes the invoices 1 to 6 once.
// - `repeat`: publishes the invoices 1 to 6 at intervals.
import { subscribe } from 'node:diagnostics_channel'
import { createRequire } from 'node:module'
import { setTimeout } from 'node:timers/promises'

const [recipe, mode] = process.argv.slice(2)
const require = createRequire(`${process.cwd()}/`)
const { Once } = require('quorlock')
const { isObservable, lastValueFrom } = require('rxjs')

const kill = () => process.kill(process.pid, 'SIGKILL')
const FAULTS = {
  'settle-invoice:0': (send) => send({ encode: () => 'invalid' }),
  'settle-invoice:1': () => new Promise(() => undefined),
  'settle-invoice:2': async (send, ticket) => {
    const sent = send(ticket)
    await (isObservable(sent) ? lastValueFrom(sent) : sent)
    kill()
  },
}

const publishOnce = Once.prototype.publish
Once.prototype.publish = function (send) {
  const fault = mode === 'crash' ? FAULTS[this.name] : undefined
  return publishOnce.call(this, { ttlMs: 2_000 }, fault ? (ticket) => fault(send, ticket) : send)
}

async function load() {
  if (recipe === 'http') return import(`${process.cwd()}/publisher.mjs`)
  const { Publisher, PublisherModule } = require('./publisher.js')
  const { NestFactory } = require('@nestjs/core')
  const app = await NestFactory.createApplicationContext(PublisherModule, { logger: ['error'] })
  return app.get(Publisher)
}

const publisher = await load()
const INVOICES = [1, 2, 3, 4, 5, 6]

if (mode === 'crash' && recipe === 'http') {
  // The service is paused, so no request gets a response.
  let unsent = 5
  subscribe('undici:request:bodySent', () => --unsent === 0 && kill())
  await Promise.all([1, 0, 3, 4, 5, 2].map((invoice) => publisher.publish(invoice)))
} else if (mode === 'crash') {
  void publisher.publish(1)
  for (const invoice of [0, 3, 4, 5, 2]) await publisher.publish(invoice)
} else if (mode === 'pass') {
  for (const invoice of INVOICES) await publisher.publish(invoice)
  process.exit(0)
} else {
  for (;;) {
    await Promise.allSettled(INVOICES.map((invoice) => publisher.publish(invoice)))
    await setTimeout(200)
  }
}
