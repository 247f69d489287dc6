// A call can start on its caller's thread. The engine thread must keep working when that caller then blocks.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'

import { long, startServers, type Server } from 'quorlock-test-servers'

import { PATIENT } from './nodes.js'

const TTL_MS = 800
const skip = process.env.QUORLOCK_ENGINE === 'webassembly' && 'WebAssembly has no engine thread'

let server: Server

before(async () => {
  ;[server] = await startServers(1)
})

after(() => server.stop())

/** Returns code that defines `connect` and `burst`, for a process or a worker. */
function preamble(): string {
  return `
    const { Client } = require('quorlock')
    const connect = (options) => new Client(['${server.url}'], { ...${JSON.stringify(PATIENT)}, ...options })
    async function burst(client, name) {
      for (let pair = 0; pair < 50; pair++) await (await client.mutex(name + ':burst').acquire()).release()
    }
  `
}

/** Runs `script` in a separate process, and returns its output. Rejects unless the process exits with code 0. */
async function run(script: string): Promise<string> {
  const program = `${preamble()};(async () => {${script}})()`
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], {
    timeout: 30_000,
  })
  return stdout.trim()
}

const STALLS = {
  sleeps: `Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${2 * TTL_MS})`,
  computes: '',
  'calls a memory:// node': `await (await local.mutex('a').acquire()).release()`,
}

void describe('after a burst of calls', { concurrency: true, skip }, () => {
  for (const [name, stall] of Object.entries(STALLS)) {
    test(`a lock is renewed while the caller ${name}`, long('short TTL'), async () => {
      const out = await run(`
        const [client, local] = [connect(), new Client(['memory://local'])]
        const guard = await client.mutex('${name}').acquire({ ttlMs: ${TTL_MS} })
        await burst(client, '${name}')
        const deadline = performance.now() + ${2 * TTL_MS}
        while (performance.now() < deadline) { ${stall} }
        console.log(JSON.stringify([guard.isHeld, await client.mutex('${name}').tryAcquire()]))
      `)
      assert.equal(out, '[true,null]')
    })
  }

  test('a waiter in a worker is served while the main thread is blocked', async () => {
    // The main thread sets flag 0 after its burst. The worker sets flag 1 when it is ready, and flag 2 when it is done.
    const worker = `${preamble()}
      const { workerData: flags } = require('node:worker_threads')
      const raise = (flag) => { Atomics.store(flags, flag, 1); Atomics.notify(flags, flag) }
      const client = connect()
      raise(1)
      Atomics.wait(flags, 0, 0)
      client.mutex('waiter').acquire({ waitMs: 20000 }).then((guard) => guard.release()).then(() => raise(2))
    `
    const out = await run(`
      const { Worker } = require('node:worker_threads')
      const flags = new Int32Array(new SharedArrayBuffer(12))
      new Worker(${JSON.stringify(worker)}, { eval: true, workerData: flags })
      Atomics.wait(flags, 1, 0, 20000)
      const client = connect()
      const guard = await client.mutex('waiter').acquire({ ttlMs: 60000 })
      await burst(client, 'waiter')
      const released = guard.release()
      Atomics.store(flags, 0, 1)
      Atomics.notify(flags, 0)
      Atomics.wait(flags, 2, 0, 20000)
      console.log(String(Atomics.load(flags, 2)))
      await released
    `)
    assert.equal(out, '1')
  })

  test('an idle process exits without closing its client', async () => {
    assert.equal(await run(`await burst(connect(), 'idle'); console.log('done')`), 'done')
  })

  test('each exception of onEvent is an uncaught exception, and no call fails', async () => {
    const out = await run(`
      const [thrown, caught] = [[], []]
      process.on('uncaughtException', (error) => caught.push(error))
      process.on('unhandledRejection', () => process.exit(1))
      const client = connect({
        onEvent(event) {
          thrown.push(new Error(event.kind))
          throw thrown.at(-1)
        },
      })
      await burst(client, 'listener')
      await client.close()
      process.on('exit', () => {
        const acquired = caught.filter((error) => error.message === 'acquired').length
        const isSame = thrown.length === caught.length && thrown.every((error, index) => error === caught[index])
        console.log(JSON.stringify({ acquired, isSame }))
      })
    `)
    assert.deepEqual(JSON.parse(out), { acquired: 50, isSame: true })
  })
})
