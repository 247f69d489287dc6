/** Tests that a process stores its jobs' records before it exits. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'

import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import { startServers } from 'quorlock-test-servers'

import { PATIENT } from './nodes.js'

const WORKER = `
  const [url, ticket] = process.argv.slice(1)
  const redis = new (require('ioredis'))(url)
  async function main() {
    const client = new (require('quorlock').Client)(url, { ttlMs: 60000, connectTimeoutMs: 30000 })
    await client.handle(ticket, () => redis.call('CONFIG', 'SET', 'min-replicas-to-write', '1'))
  }
  main().then(async () => {
    for (let round = 0; round < 5; round++) {
      await new Promise((resolve) => setTimeout(resolve, 10))
      gc()
    }
    require('node:fs').writeSync(1, 'exiting')
    process.exit()
  })`

test(
  'a process waits for the record of a garbage-collected client',
  { skip: process.env.QUORLOCK_ENGINE === 'webassembly' && 'WebAssembly does not wait at exit' },
  async (t) => {
    const [server] = await startServers(1)
    t.after(() => server.stop())
    await using client = new Client(server.url, PATIENT)
    const ticket = (await client.once('job', 600_000).publish((one) => one.encode())) ?? ''
    const args = ['--expose-gc', '--no-warnings', '-e', WORKER, server.url, ticket]
    const child = spawn(process.execPath, args, { cwd: __dirname, stdio: ['ignore', 'pipe', 2] })
    const exited = once(child, 'exit')
    assert.ok(child.stdout)
    await once(child.stdout, 'data')
    const redis = new Redis(server.url)
    await redis.call('CONFIG', 'SET', 'min-replicas-to-write', '0')
    await redis.quit()
    assert.deepEqual(await exited, [0, null])
    assert.equal(await client.handle(ticket, () => 'ran again'), null)
  },
)
