// Replaces the replicas of a NestJS application one at a time, with and without Quorlock, and compares the wasted work.
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

import { Queue } from 'bullmq'
import { Client } from 'quorlock'
import { addLocked } from 'quorlock/bullmq'
import { startServers, waitUntil } from 'quorlock-test-servers'

const REPLICA = fileURLToPath(new URL('nestjs-replica.mjs', import.meta.url))
const REPLICAS = 2
/** How long a replica has between SIGTERM and SIGKILL, as in Kubernetes. */
const KILL_MS = 30_000
/** Each queue starts with enough jobs to keep all replicas busy for this long. */
const BACKLOG_MS = 200_000
const QUEUES = ['ticket', 'key', 'signal', 'method'].flatMap((style) =>
  [300, 8_000, 25_000].map((ms) => ({ name: `${style}-${ms}`, style, ms })),
)

/** Fills one queue. With a `client`, the jobs of the style `ticket` carry a lock. */
async function fill(queue, { name, style, ms }, client) {
  const count = Math.ceil((REPLICAS * BACKLOG_MS) / ms)
  const jobs = Array.from({ length: count }, (_, id) => ({ ms, key: `${name}:${id}` }))
  if (client === undefined || style !== 'ticket') {
    await queue.addBulk(jobs.map((data) => ({ name, data })))
    return
  }
  for (const data of jobs)
    await addLocked(queue, client.mutex(data.key), name, data, { ttlMs: 600_000 })
}

/** Starts a replica, and resolves when it runs a job of every queue. `starts` lists the queue of each started job. */
async function startReplica(t, settings) {
  const child = fork(REPLICA, [JSON.stringify(settings)], { execArgv: [] })
  t.after(() => child.kill('SIGKILL'))
  const replica = { child, starts: [], closed: once(child, 'close') }
  child.on('message', ({ queue }) => replica.starts.push(queue))
  const isBusy = () => QUEUES.every(({ name }) => replica.starts.includes(name))
  await waitUntil('the replica runs a job of every queue', isBusy, 60_000)
  return replica
}

/** Sends SIGTERM just after the replica has started a job of 8 s. Returns true if SIGKILL was needed. */
async function stopReplica({ child, starts, closed }) {
  const count = starts.length
  await waitUntil('a job of 8 s starts', () => starts.includes('ticket-8000', count))
  child.kill('SIGTERM')
  const timer = setTimeout(() => child.kill('SIGKILL'), KILL_MS)
  const [, signal] = await closed
  clearTimeout(timer)
  return signal === 'SIGKILL'
}

/** Runs one deployment, stops the new replicas too, and counts the outcomes. */
async function deploy(t, hasLocks) {
  const [broker, ...servers] = await startServers(hasLocks ? 4 : 1)
  const connection = { host: '127.0.0.1', port: broker.port }
  const nodes = hasLocks ? servers.map(({ url }) => url) : undefined
  const client = nodes && new Client(nodes, { nodeTimeoutMs: 1_000, connectTimeoutMs: 5_000 })
  const queues = QUEUES.map(({ name }) => new Queue(name, { connection }))
  try {
    await Promise.all(queues.map((queue, index) => fill(queue, QUEUES[index], client)))
    const start = () => startReplica(t, { connection, nodes, queues: QUEUES })
    const old = await Promise.all(Array.from({ length: REPLICAS }, start))
    const [fresh, kills] = [[], []]
    for (const replica of old) {
      fresh.push(await start())
      kills.push(await stopReplica(replica))
    }
    kills.push(...(await Promise.all(fresh.map(stopReplica))))

    const counts = await Promise.all(queues.map((queue) => queue.getJobCounts()))
    assert.ok(
      counts.every(({ waiting }) => waiting > 0),
      'a queue ran empty',
    )
    const total = (state) => counts.reduce((sum, count) => sum + count[state], 0)
    const started = [...old, ...fresh].flatMap(({ starts }) => starts).length
    const [completed, failed] = [total('completed'), total('failed')]
    // A start that neither completed nor failed its job has been repeated, or will be.
    const repeated = started - completed - failed
    return { completed, repeated, failed, killed: kills.filter(Boolean).length }
  } finally {
    await Promise.all([client?.close(), ...queues.map((queue) => queue.close())])
    await Promise.all([broker, ...servers].map((server) => server.stop()))
  }
}

test('a rolling deployment repeats and fails no more jobs than in plain NestJS', async (t) => {
  const [plain, locked] = await Promise.all([deploy(t, false), deploy(t, true)])
  t.diagnostic(`plain: ${JSON.stringify(plain)}`)
  t.diagnostic(`with Quorlock: ${JSON.stringify(locked)}`)
  const worse = ['repeated', 'failed', 'killed'].filter((key) => locked[key] > plain[key])
  assert.deepEqual(worse, [])
})
