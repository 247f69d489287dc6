/**
 * Runs the code blocks of one page for `documents.test.ts`: `node documents-runner.js PORTS FILE...`.
 *
 * The blocks share one process, because loading NestJS or BullMQ costs more than running a block. Each block starts
 * after the event loop of the previous block is empty, which is when a standalone program would exit.
 */

import { once } from 'node:events'
import { Socket } from 'node:net'
import { pathToFileURL } from 'node:url'

/** Rejects connections to other ports, such as the default port of a Redis client that was given no address. */
function allowOnly(ports: readonly number[]): void {
  const { connect } = Socket.prototype
  Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
    const [target] = args.flat()
    const port = typeof target === 'object' ? (target as { port?: unknown }).port : target
    if (!ports.includes(Number(port))) {
      console.error(`the block connects to port ${String(port)}, which is not a test server`)
      process.exit(1)
    }
    return Reflect.apply(connect, this, args) as Socket
  }
}

async function main([ports = '', ...files]: string[]): Promise<void> {
  allowOnly(ports.split(',').map(Number))
  process.argv.length = 2
  for (const file of files) {
    console.log(`running ${file}`)
    await import(pathToFileURL(file).href)
    await once(process, 'beforeExit')
    await new Promise(setImmediate)
  }
  console.log('all blocks finished')
}

void main(process.argv.slice(2))
