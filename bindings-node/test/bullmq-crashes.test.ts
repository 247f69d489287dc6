/** Tests the pause of a run-once job that keeps ending its worker's process. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'

import { DelayedError, Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import { addLocked, lockedProcessor, type Locked } from 'quorlock/bullmq'
import { startServers } from 'quorlock-test-servers'

import { PATIENT } from './nodes.js'

const CRASHES = {
  'a kill': "process.kill(process.pid, 'SIGKILL')",
  'an unhandled rejection': "Promise.reject(new Error('bug'))",
}

const workerWith = (crash: string): string => `
  const [url, port] = process.argv.slice(1)
  const client = new (require('quorlock').Client)(url, { ttlMs: 60000, connectTimeoutMs: 30000 })
  const processor = require('quorlock/bullmq').lockedProcessor(client, async () => {
    await client.inspect('payment')
    ${crash}
    await new Promise(() => {})
  })
  new (require('bullmq').Worker)('payments', processor, { connection: { host: '127.0.0.1', port } })`

for (const [cause, crash] of Object.entries(CRASHES)) {
  test(`a job is paused after ${cause} in two runs`, async (t) => {
    const [server] = await startServers(1)
    const connection = { host: '127.0.0.1', port: server.port }
    const [client, redis] = [new Client(server.url, PATIENT), new Redis(connection)]
    const queue = new Queue('payments', { connection })
    const worker = new Worker<Locked<object>, string>(queue.name, null, { connection })
    t.after(async () => {
      await Promise.all([worker.close(), queue.close(), client.close(), redis.quit()])
      await server.stop()
    })
    const publish = () => addLocked(queue, client.once('payment', 3_600_000), 'pay', {})
    for (let run = 0; run < 2; run++) {
      assert.equal((await client.inspect('payment')).jobPauseMs, null)
      assert.ok(await publish())
      const args = ['-e', workerWith(crash), server.url, String(server.port)]
      await once(spawn(process.execPath, args, { cwd: __dirname, stdio: 'ignore' }), 'exit')
      // Expire the dead worker's lock.
      await redis.del('payment')
    }
    assert.ok(await publish())
    const pay = lockedProcessor(client, () => Promise.resolve('paid'))
    const job = await worker.getNextJob('token')
    assert.ok(job)
    const deliveredAt = Date.now()
    await assert.rejects(pay(job, 'token'), DelayedError)
    const score = await redis.zscore(queue.toKey('delayed'), job.id ?? '')
    assert.ok(Number(score) / 0x1000 >= deliveredAt + 29_000)
    assert.equal(await publish(), null)
    assert.equal(client.stats().jobsPaused, 1)
    assert.notEqual((await client.inspect('payment')).jobPauseMs, null)

    await client.breakLock('payment', { reason: 'fixed' })
    await job.promote()
    const again = await worker.getNextJob('token')
    assert.ok(again)
    assert.equal(again.attemptsMade, 0)
    assert.equal(await pay(again, 'token'), 'paid')
  })
}
