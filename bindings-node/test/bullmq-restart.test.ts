// BullMQ workers lose, repeat and fail no job while their only lock server is replaced by another process.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import { addLocked, lockedProcessor, type Locked } from 'quorlock/bullmq'
import { long, startServers, waitUntil, type Server } from 'quorlock-test-servers'

import { Relay } from './relay.js'

const IDS = Array.from({ length: 40 }, (_, id) => id)

/** Copies the data of `from`, as a snapshot does in a clean restart. */
async function copyData(from: Server, to: Server): Promise<void> {
  const [source, target] = [new Redis(from.url), new Redis(to.url)]
  await source.config('SET', 'repl-diskless-sync-delay', '0')
  await target.replicaof('127.0.0.1', from.port)
  await waitUntil('the data is copied', async () =>
    (await target.info('replication')).includes('master_link_status:up'),
  )
  await target.replicaof('NO', 'ONE')
  await Promise.all([source.quit(), target.quit()])
}

void describe('a restart of the only lock server', { concurrency: true }, () => {
  for (const keepsData of [true, false]) {
    test(
      `runs each job once ${keepsData ? 'with' : 'without'} its data`,
      long('slow'),
      async (t) => {
        const [[broker], [first], [second]] = await Promise.all([
          startServers(1),
          startServers(1),
          startServers(1),
        ])
        const relay = new Relay(first.port)
        const client = new Client(`redis://127.0.0.1:${await relay.listen()}`)
        const connection = { host: '127.0.0.1', port: broker.port }
        const queue = new Queue<Locked<{ id: number }>>('payments', { connection })
        for (const id of IDS)
          await addLocked(queue, client.once(`pay:${id}`, 600_000), 'pay', { id })

        const runs: number[] = []
        const processor = lockedProcessor<{ id: number }, undefined>(
          client,
          async (job, _, signal) => {
            runs.push(job.data.id)
            return sleep(400, undefined, { signal })
          },
        )
        const worker = new Worker('payments', processor, { connection, concurrency: 4 })
        t.after(async () => {
          await Promise.all([worker.close(), queue.close()])
          await client.close()
          await Promise.all([broker, first, second].map((server) => server.stop()))
        })

        await waitUntil('jobs are running', () => runs.length >= 10)
        relay.cut()
        await Promise.all([sleep(1_000), keepsData && copyData(first, second)])
        relay.target = second.port

        const ended = () => queue.getJobCountByTypes('completed', 'failed')
        await waitUntil('all jobs have ended', async () => (await ended()) === IDS.length, 120_000)
        assert.equal(await queue.getFailedCount(), 0)
        assert.deepEqual(
          runs.sort((a, b) => a - b),
          IDS,
        )
      },
    )
  }
})
