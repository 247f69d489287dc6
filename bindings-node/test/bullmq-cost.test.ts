// Counts what one job costs: round trips, commands, bytes, abort controllers and calls of the engine.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { dirname, join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'

import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'
import {
  addLocked,
  addLockedBulk,
  lockedProcessor,
  type Locked,
  type LockedWork,
} from 'quorlock/bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { EVERY_NODE, gc, later, memory, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'
import { Relay } from './relay.js'

let server: Server

before(async () => {
  ;[server] = await startServers(1)
})

after(() => server.stop())

/**
 * Forwards to the server, and allows a fixed series of round trips. A round trip is identified by its last command,
 * because the number of writes that carry its commands depends on scheduling.
 */
class Proxy {
  /** The commands that mention the name, and that follow the last complete round trip. */
  unanswered = ''
  #lastCommands: RegExp[] | null = null
  readonly #held: (() => void)[] = []

  listen(name: string): Promise<number> {
    const relay = new Relay(server.port)
    relay.onRequest = (chunk, forward) => {
      if (chunk.includes(name)) this.#record(chunk.toString('latin1'))
      forward()
    }
    relay.onReply = (_, forward) => {
      if (this.#lastCommands && this.unanswered) this.#held.push(forward)
      else forward()
    }
    return relay.listen()
  }

  /** Runs `action`, which gets the replies of each round trip after its last command, and no later replies. */
  async allow<T>(lastCommands: RegExp[], action: () => Promise<T>): Promise<T> {
    this.unanswered = ''
    this.#lastCommands = [...lastCommands]
    try {
      const result = await action()
      assert.deepEqual(this.#lastCommands, [])
      return result
    } finally {
      this.#lastCommands = null
      this.#forwardReplies()
    }
  }

  #record(commands: string): void {
    this.unanswered += commands
    if (!this.#lastCommands?.[0]?.test(this.unanswered)) return
    this.#lastCommands.shift()
    this.unanswered = ''
    this.#forwardReplies()
  }

  #forwardReplies(): void {
    for (const forward of this.#held.splice(0)) forward()
  }
}

test('addLocked waits for two round trips, for a new job and for a duplicate', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_TICKET_NOT_CONFIRMED')
  const proxy = new Proxy()
  const port = await proxy.listen('counted')
  await using client = new Client(`redis://127.0.0.1:${port}`)
  const queue = new Queue<Locked<object>>('trips', { connection: { host: '127.0.0.1', port } })
  t.after(() => queue.close())
  const publish = (name: string): Promise<unknown> =>
    addLocked(queue, client.once(name, 60_000), 'pay', {})
  // The first calls open the connections and load the scripts.
  await publish('first')
  await publish('first')

  // The query for a lost job shares the claim's round trip, and the job's record shares the confirmation's.
  const claim = /^(?=.*bull:trips:\s).*MGET.*:paused/s
  const job = /bull:trips/
  const confirmation = /^(?=.*quorlock_job:).*EVAL.*:ticket/s
  const ticketNote = /GET\s+\S+\s+\S+:ticket/
  if (process.env.QUORLOCK_ENGINE === 'webassembly') {
    // WebAssembly cannot see when its host has written the confirmation, so it also waits for that reply.
    assert.ok(await proxy.allow([claim, job, confirmation], () => publish('counted')))
  } else {
    assert.ok(await proxy.allow([claim, job], () => publish('counted')))
    await waitUntil('the confirmation is written', () => confirmation.test(proxy.unanswered))
  }
  assert.equal(await proxy.allow([claim, ticketNote], () => publish('counted')), null)
  assert.deepEqual(warnings(), [])
})

/** A command that a client has sent, and the number of commands that its script ran. */
interface Sent {
  readonly args: string[]
  inScript: number
}

/** Returns the commands that the server receives during `action`. */
async function monitor(action: () => Promise<unknown>): Promise<Sent[]> {
  // ioredis's own `monitor()` fails if a command arrives together with the reply to MONITOR.
  await using socket = connect(server.port, '127.0.0.1').setEncoding('latin1')
  await using marker = connect(server.port, '127.0.0.1')
  let output = ''
  socket.on('data', (chunk: string) => (output += chunk)).write('MONITOR\r\n')
  await waitUntil('the monitor has started', () => output.startsWith('+OK'))
  await action()
  marker.write('ECHO finished\r\n')
  await waitUntil('all commands are reported', () => output.includes('"ECHO" "finished"'))
  const sent: Sent[] = []
  for (const line of output.split('\r\n')) {
    const last = sent.at(-1)
    // Each escape sequence is one byte.
    const args = line
      .replaceAll(/\\(x..|.)/g, '?')
      .split('"')
      .filter((_, index) => index % 2 === 1)
    if (!/^\S+ \[0 lua\]/.test(line)) sent.push({ args, inScript: 0 })
    else if (last) last.inScript++
  }
  return sent
}

const mentions = (sent: Sent, text: string): boolean => sent.args.some((arg) => arg.includes(text))
/** BullMQ's scripts have many keys. Quorlock's have at most two, such as the queue's prefix. */
const isBrokerScript = (sent: Sent): boolean => Number(sent.args[2]) <= 2 && mentions(sent, 'bull:')
const sum = (numbers: number[]): number => numbers.reduce((total, number) => total + number, 0)

/** Returns the size of the arguments, without the host name and the process ID in each owner token. */
function bytesOf(sent: Sent[]): number {
  const text = sent.flatMap(({ args }) => args).join(' ')
  return Buffer.byteLength(text.replaceAll(/(?<=q1(\.|%2E)[\da-f]{40})[^\s:?]*/g, ''))
}

test('a run-once job costs a fixed number of commands, scripts and bytes', async (t) => {
  await using client = new Client(server.url, { ...EVERY_NODE, ttlMs: 60_000 })
  const connection = { host: '127.0.0.1', port: server.port }
  const queue = new Queue<Locked<object>>('cost', { connection })
  const worker = new Worker<Locked<object>, void>('cost', null, { connection })
  t.after(() => Promise.all([worker.close(), queue.close()]))
  const processor = lockedProcessor(client, () => Promise.resolve())
  const pay = async (name: string): Promise<void> => {
    await addLocked(queue, client.once(name, 60_000), 'pay', {})
    const job = await worker.getNextJob('token')
    await job.moveToCompleted(await processor(job), 'token', false)
  }
  await pay('loads the scripts')
  const sent = (await monitor(() => pay('measured'))).filter((one) => mentions(one, 'measured'))
  const toLocks = sent.filter((one) => !mentions(one, 'bull:'))
  const scripts = sent.filter(isBrokerScript)
  // The claim's ZADD of the fencing counter does not mention the job, so it is not counted.
  assert.equal(toLocks.length, 10)
  assert.equal(sum(toLocks.map(({ inScript }) => inScript)), 25)
  // These find a lost job, save the job's record and delete that record.
  assert.equal(scripts.length, 3)
  // The broker's bytes include the command that adds the job.
  const bytes = { locks: bytesOf(toLocks), broker: bytesOf(sent) - bytesOf(toLocks) }
  assert.ok(bytes.locks <= 3_000 && bytes.broker <= 1_100, JSON.stringify(bytes))
})

test('jobs that advance together share their scripts on the broker', async (t) => {
  await using client = new Client(memory())
  const connection = { host: '127.0.0.1', port: server.port }
  const queue = new Queue<Locked<object>>('together', { connection })
  const worker = new Worker<Locked<object>, undefined>('together', null, { connection })
  const redis = new Redis(server.url)
  t.after(() => Promise.all([worker.close(), queue.close(), redis.quit()]))
  const names = Array.from({ length: 300 }, (_, index) => `row-${index}`)
  const rows = names.map((name) => ({ lock: client.once(name, 60_000), name, data: {} }))
  const stored = async (): Promise<number> => (await redis.keys('bull:together:quorlock_*')).length
  const saves = await monitor(() => addLockedBulk(queue, rows))
  assert.equal(await stored(), names.length)

  // These results are from flow children that ran before their completion records expired.
  await redis.mset(names.flatMap((name) => [`bull:together:quorlock_result:{${name}}`, '{}']))
  const jobs = await Promise.all(names.map(() => worker.getNextJob('token')))
  const allStarted = Promise.withResolvers<undefined>()
  let started = 0
  const processor = lockedProcessor(client, () => {
    if (++started === names.length) allStarted.resolve(undefined)
    return allStarted.promise
  })
  const deletions = await monitor(async () => {
    await Promise.all(jobs.map((job) => processor(job)))
    await waitUntil('the records and the results are deleted', async () => (await stored()) === 0)
  })
  // Without sharing, each job needs three scripts. A job's two deletions always share one. Further sharing depends on
  // how many results of the engine arrive in one turn of the event loop.
  assert.ok(saves.filter(isBrokerScript).length < names.length)
  assert.ok(deletions.filter(isBrokerScript).length <= names.length)
})

test('a shared script gets at most 500 rows, and its error fails no job', async () => {
  // eslint-disable-next-line @typescript-eslint/no-require-imports -- The package does not export this module.
  const { batched } = require(join(dirname(require.resolve('quorlock')), 'bullmq/scripts.js')) as {
    batched: (script: object) => (owner: object, value: number) => Promise<unknown>
  }
  const rowCounts: number[] = []
  const runCommand = (_: string, [, ...rows]: string[]): Promise<never> => {
    rowCounts.push(rows.length)
    return Promise.reject(new Error('the connection is closed'))
  }
  const queue = {
    client: Promise.resolve({ defineCommand: () => undefined, runCommand }),
    toKey: String,
  }
  const add = batched({ name: 'quorlockTest', lua: '' })
  await Promise.all(Array.from({ length: 1_001 }, (_, row) => add(queue, row)))
  await add(queue, 0)
  assert.deepEqual(rowCounts, [500, 500, 1, 1])
})

test("a process that ends right after addLocked leaves a lock with the ticket's TTL", async () => {
  await using client = new Client(server.url)
  const endings = { exit: 'process.exit()', kill: "process.kill(process.pid, 'SIGKILL')" }
  const run = async ([name, ending]: [string, string]): Promise<void> => {
    const script = `
      const client = new (require('quorlock').Client)('${server.url}')
      const queue = new (require('bullmq').Queue)('ending', { connection: { host: '127.0.0.1', port: ${server.port} } })
      require('quorlock/bullmq').addLocked(queue, client.once('${name}', 60000), 'pay', {}).then(() => ${ending})`
    const child = spawn(process.execPath, ['-e', script], { cwd: __dirname, stdio: 'inherit' })
    assert.deepEqual(await once(child, 'exit'), name === 'exit' ? [0, null] : [null, 'SIGKILL'])
    await waitUntil(`the lock ${name} lasts ten minutes`, async () => {
      const { locks } = await client.locks(name)
      return (locks[0]?.holders[0]?.remainingMs ?? 0) > 500_000
    })
  }
  await Promise.all(Object.entries(endings).map(run))
})

test('a process that exits while the server pauses writes still confirms its job', async () => {
  await using client = new Client(server.url)
  const script = `
    const client = new (require('quorlock').Client)('${server.url}')
    const redis = new (require('ioredis'))(${server.port}, '127.0.0.1')
    client.once('paused', 60000).publish(() => redis.call('CLIENT', 'PAUSE', '400', 'WRITE')).then(() => process.exit())`
  const child = spawn(process.execPath, ['-e', script], { cwd: __dirname, stdio: 'inherit' })
  assert.deepEqual(await once(child, 'exit'), [0, null])
  const { locks } = await client.locks('paused')
  assert.ok((locks[0]?.holders[0]?.remainingMs ?? 0) > 500_000)
})

/** Records the methods that are called on the engine's clients and guards. */
function recordEngineCalls(t: TestContext, ...more: 'Bridge'[]): string[] {
  // eslint-disable-next-line @typescript-eslint/no-require-imports -- The package does not export this module.
  const native = require(
    join(dirname(require.resolve('quorlock')), '../native/index.js'),
  ) as Record<'NativeClient' | 'NativeGuard' | 'Bridge', { prototype: object }>
  const calls: string[] = []
  for (const { prototype } of [
    native.NativeClient,
    native.NativeGuard,
    ...more.map((name) => native[name]),
  ]) {
    for (const [name, saved] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
      // `toJSON` only returns the handle of the WebAssembly bridge.
      if (name === 'constructor' || name === 'toJSON') continue
      const value = function (this: object, ...args: unknown[]): unknown {
        calls.push(name)
        return Reflect.apply(saved.value as () => unknown, this, args)
      }
      Object.defineProperty(prototype, name, { value })
      t.after(() => Object.defineProperty(prototype, name, saved))
    }
  }
  return calls
}

test('a job makes few engine calls, and has one abort controller', async (t) => {
  await using client = new Client(memory())
  const queue = {
    add: (_: string, data: object) =>
      Promise.resolve({
        data,
        opts: {},
        timestamp: Date.now(),
        attemptsStarted: 1,
        attemptsMade: 0,
      } as never),
    getJob: () => Promise.resolve(undefined),
  }
  const cancelled = new AbortController().signal
  const controllers = t.mock.method(globalThis, 'AbortController').mock
  const calls = recordEngineCalls(t)
  const work: LockedWork<object, unknown> = (_, __, signal) => Promise.resolve(signal.aborted)
  const job = await addLocked(queue, client.once('job', 60_000), 'pay', {})
  assert.deepEqual(calls.splice(0), ['publishOnce', 'offeredTicket', 'loss', 'confirmSent'])
  controllers.resetCalls()
  await lockedProcessor(client, work)(job as never, undefined, cancelled)
  assert.equal(controllers.callCount(), 1)
  assert.equal(calls.splice(0).length, 6)
})

test('using() makes six engine calls, or four while other locks are in use', async (t) => {
  await using client = new Client(memory())
  const mutex = client.mutex('counted')
  const calls = recordEngineCalls(t, 'Bridge')
  await mutex.using(async (_, signal) => {
    assert.deepEqual(calls.splice(0), ['acquire', 'keepListening', 'watchLoss'])
    await client.mutex('other').using((_, inner) => inner.aborted || signal.aborted)
    assert.deepEqual(calls.splice(0), ['acquire', 'watchLoss', 'remainingMs', 'finish'])
  })
  assert.deepEqual(calls, ['remainingMs', 'keepListening', 'finish'])
})

test('using() keeps the lock of endless work whose promise is garbage-collected', async () => {
  await using client = new Client(memory())
  await new Promise((started) => {
    void client.mutex('endless').using(
      () =>
        new Promise(() => {
          started(null)
        }),
    )
  })
  for (let round = 0; round < 5; round++) {
    await later(10)
    gc()
  }
  assert.equal(await client.mutex('endless').tryAcquire(), null)
})
