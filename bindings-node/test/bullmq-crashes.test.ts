/** Tests the pause of a run-once job that keeps ending its worker's process. */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { promisify } from 'node:util'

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

    // Further requeues add no line, even if the ticket has expired.
    for (const isExpired of [false, true]) {
      if (isExpired) await redis.del('payment')
      await job.promote()
      const next = await worker.getNextJob('token')
      assert.ok(next)
      await assert.rejects(pay(next, 'token'), DelayedError)
    }
    const { logs } = await queue.getJobLogs(job.id ?? '')
    assert.equal(logs.length, 1)
    assert.match(logs.join(), /paused.*worker died.*quorlock break.*"payment"/)

    // The crashed copies have expired tickets. Each gets a line, and is requeued even if the write fails.
    const fail = (): never => {
      throw new Error('log failed')
    }
    for (const [index, write] of [fail, () => Promise.resolve().then(fail)].entries()) {
      const copy = (await queue.getJob(String(index + 1))) as typeof job
      const log = t.mock.method(copy, 'log', write)
      t.mock.method(copy, 'moveToDelayed', () => Promise.resolve())
      copy.attemptsStarted++
      await assert.rejects(pay(copy, 'token'), DelayedError)
      assert.equal(log.mock.callCount(), 1)
      assert.match(String(log.mock.calls[0]?.arguments[0]), /paused/)
    }

    await client.breakLock('payment', { reason: 'fixed' })
    await job.promote()
    const again = await worker.getNextJob('token')
    assert.ok(again)
    assert.equal(again.attemptsMade, 0)
    assert.equal(await pay(again, 'token'), 'paid')
  })
}

/** Runs two jobs, and prints the codes of the warnings. */
const TWO_JOBS = `
  const [port, lock, options, workerOptions] = JSON.parse(process.argv[1])
  const { Queue, Worker } = require('bullmq')
  const { addLocked, lockedProcessor } = require('quorlock/bullmq')
  const client = new (require('quorlock').Client)('memory://jobs')
  const connection = { host: '127.0.0.1', port }
  const queue = new Queue('payments', { connection })
  const worker = new Worker('payments', null, { connection, ...workerOptions })
  process.on('warning', ({ code }) => console.log(code))
  async function main() {
    for (const name of ['a', 'b']) {
      await addLocked(queue, lock === 'once' ? client.once(name, 60000) : client.mutex(name), 'pay', {})
      await lockedProcessor(client, async () => {}, options)(await worker.getNextJob('token'))
    }
    await Promise.all([worker.close(), queue.close(), client.close()])
  }
  main()`

const [FAIL, LIMIT] = [{ whenExpired: 'fail' }, { maxStartedAttempts: 5 }]
for (const [count, ...setup] of [
  [1, 'once', FAIL, {}],
  [1, 'once', {}, LIMIT],
  [0, 'once', {}, {}],
  [0, 'mutex', FAIL, LIMIT],
] as const) {
  test(`${JSON.stringify(setup)} emits ${count} warnings of a disabled pause`, async (t) => {
    const [server] = await startServers(1)
    t.after(() => server.stop())
    const args = ['-e', TWO_JOBS, JSON.stringify([server.port, ...setup])]
    const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: __dirname })
    assert.equal(stdout.match(/QUORLOCK_PAUSE_DISABLED/g)?.length ?? 0, count)
  })
}
