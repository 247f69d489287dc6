// Demonstrates each difference that docs/guides/migrating-from-redlock.md lists, on the original and on `quorlock/redlock`.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { before, test } from 'node:test'
import { promisify } from 'node:util'

import { Redis } from 'ioredis'
import { long, startServers, type Server } from 'quorlock-test-servers'

import { blocksOf, importExample } from './markdown.js'
import { later, waitUntil } from './nodes.js'
import {
  ioredis,
  newServer,
  Node,
  ours,
  redlock4,
  redlock5,
  type AnyLock,
  type Library,
} from './redlock-fixtures.js'
import { documentedDifferences } from './redlock-guide.js'

const LONG_MS = 60_000
const INVALID = 'InvalidArgumentError'

let server: Server
let lastPrefix = 0

before(async () => {
  server = await newServer()
})

/** Returns a client with a key prefix that no other test uses. */
function isolated(): Redis {
  return ioredis(server, { keyPrefix: `test${++lastPrefix}:` })
}

/** Returns `'ok'`, or the name of the error. */
async function outcome(call: () => unknown): Promise<string> {
  try {
    await call()
    return 'ok'
  } catch (error) {
    return (error as Error).name
  }
}

/** Runs `code` in a new process or worker thread, in which `redlock` uses the server and key prefix of `redis`. */
async function runProgram(
  library: Library,
  redis: Redis,
  code: string,
  inWorker = false,
): Promise<void> {
  const options = { host: '127.0.0.1', port: server.port, keyPrefix: redis.options.keyPrefix }
  const program = `
    const loaded = require('${library.name}'), Redis = require('ioredis')
    const redis = new Redis(${JSON.stringify(options)})
    const redlock = new (loaded.default ?? loaded)([redis], { retryCount: -1 })
    ${code}`
  // The timer gives the engine time to send a release after the worker has exited.
  const parent = `new (require('node:worker_threads').Worker)(${JSON.stringify(program)}, { eval: true })
    .on('exit', () => setTimeout(() => {}, 200))`
  const source = inWorker ? parent : program
  await promisify(execFile)(process.execPath, ['-e', source], { cwd: __dirname })
}

interface Difference {
  readonly original: Library
  /** What the original does, and what Quorlock does. */
  readonly expected: readonly [unknown, unknown]
  observe(library: Library, redis: Redis): Promise<unknown>
}

const DIFFERENCES: Record<string, Difference> = {
  exit: {
    original: redlock5,
    expected: [1, 0],
    async observe(library, redis) {
      await runProgram(library, redis, `redlock.using(['a'], ${LONG_MS}, () => process.exit(0))`)
      return redis.exists('a')
    },
  },
  waiting: {
    original: redlock5,
    expected: ['asleep', 'acquired'],
    async observe(library, redis) {
      const redlock = library.create([redis])
      const held = await redlock.acquire(['a'], LONG_MS)
      // The original sleeps for the whole delay, so only its delay is short.
      const retryDelay = library === ours ? LONG_MS / 2 : 300
      const started = performance.now()
      const waiter = redlock.acquire(['a'], LONG_MS, { retryCount: 10, retryDelay, retryJitter: 0 })
      await held.release()
      await waiter
      return performance.now() - started > 0.75 * retryDelay ? 'asleep' : 'acquired'
    },
  },
  restart: {
    original: redlock5,
    expected: ['ok', 'ExecutionError'],
    async observe(library) {
      const nodes = await Promise.all([Node.start(), Node.start(), Node.start()])
      const clients = await Promise.all(nodes.map((node) => node.client()))
      const redlock = library.create(clients)
      await waitUntil('all servers have the lock', async () => {
        const lock = await redlock.acquire(['a'], LONG_MS, { retryCount: -1 })
        const found = await Promise.all(nodes.map(({ admin }) => admin.exists('a')))
        if (found.includes(0)) await lock.release()
        return !found.includes(0)
      })
      await Promise.all([nodes[0].restart(), nodes[1].restart()])
      await waitUntil('the clients have reconnected', () =>
        Promise.all(clients.map((client) => client.ping())).catch(() => false),
      )
      const second = library.create(clients, { retryCount: 3, quorlock: { label: 'second' } })
      return outcome(() => second.acquire(['a'], LONG_MS))
    },
  },
  limits: {
    original: redlock5,
    expected: [
      ['ok', 'ok', 'ok', 'ok', 'Error'],
      [INVALID, INVALID, INVALID, INVALID, INVALID],
    ],
    observe(library, redis) {
      const redlock = library.create([redis])
      const many = Array.from({ length: 65 }, (_, index) => index)
      const calls: [unknown[], number][] = [
        [['days'], 2 * 86_400_000],
        [many, LONG_MS],
        [['order:undefined'], LONG_MS],
        [['x'.repeat(2_000)], LONG_MS],
        [['fraction'], 1_000.5],
      ]
      return Promise.all(calls.map((call) => outcome(() => redlock.acquire(...call))))
    },
  },
  unsupported: {
    original: redlock5,
    expected: [
      ['ok', 'ok', 'ok'],
      [INVALID, INVALID, INVALID],
    ],
    observe(library, redis) {
      const tls = { ciphers: 'HIGH' }
      return Promise.all([
        outcome(() => library.create([redis], {}, { acquireScript: String })),
        outcome(() => library.create([redis], { lockScript: String })),
        outcome(() => library.create([ioredis(server, { tls, lazyConnect: true })])),
      ])
    },
  },
  settings: {
    original: redlock4,
    expected: [
      [11, 3],
      [2, 1],
    ],
    async observe(library, redis) {
      await redis.set('a', 'other')
      const quick = { retryDelay: 1, retryJitter: 0 }
      const calls = [
        library.create([redis], { ...quick, retryCount: '1' }).lock('a', String(LONG_MS)),
        library
          .create([redis], { ...quick, retryCount: 2 })
          .lockWithOptions('a', LONG_MS, { retryCount: 0 }),
      ]
      const errors = await Promise.all(calls.map((call) => call.catch((error: unknown) => error)))
      return errors.map((error) => (error as { attempts: number }).attempts)
    },
  },
  'second-release': {
    original: redlock5,
    expected: ['ExecutionError', 'ok'],
    async observe(library, redis) {
      const lock = await library.create([redis]).acquire(['a'], LONG_MS)
      await lock.release()
      return outcome(() => lock.release())
    },
  },
  extend: {
    original: redlock5,
    expected: [false, true],
    async observe(library, redis) {
      const lock = await library.create([redis]).acquire(['a'], LONG_MS)
      return (await lock.extend(LONG_MS)) === lock
    },
  },
  using: {
    original: redlock5,
    expected: [
      ['Error', 'ExecutionError', 'ExecutionError'],
      ['ok', 'RangeError', 'ExecutionError'],
    ],
    observe(library, redis) {
      const redlock = library.create([redis])
      const eager = library.create([redis], { automaticExtensionThreshold: LONG_MS - 50 })
      const failing = (): Promise<never> =>
        redis.del('b').then(() => Promise.reject(new RangeError()))
      return Promise.all([
        outcome(() => eager.using(['a'], LONG_MS, () => undefined)),
        outcome(() => redlock.using(['b'], LONG_MS, failing)),
        outcome(() => redlock.using(['c'], LONG_MS, () => redis.del('c'))),
      ])
    },
  },
  results: {
    original: redlock5,
    expected: [[0], [1]],
    async observe(library, redis) {
      const rows = await library.create([redis]).using(['a'], LONG_MS, async function* () {
        yield await redis.exists('a')
      })
      const seen: unknown[] = []
      for await (const row of rows as AsyncIterable<unknown>) seen.push(row)
      return seen
    },
  },
  events: {
    original: redlock4,
    expected: [true, false],
    async observe(library) {
      const nodes = await Promise.all([Node.start(), Node.start(), Node.start()])
      const clients = await Promise.all(nodes.map((node) => node.client()))
      const redlock = library.create(clients, { retryCount: -1, quorlock: { restartGuard: 'off' } })
      const errors: Error[] = []
      redlock.on('clientError', (error) => errors.push(error))
      nodes[0].down()
      await redlock.lock('a', LONG_MS)
      return errors.length > 0
    },
  },
  'version-4': {
    original: redlock4,
    expected: [
      ['LockError', false, 'undefined'],
      ['ExecutionError', true, 'object'],
    ],
    async observe(library, redis) {
      const redlock = library.create([redis])
      const pending = redlock.lock('a', LONG_MS)
      const lock = await pending
      const name = await outcome(() => redlock.acquire(['a'], LONG_MS))
      return [name, pending instanceof Promise, typeof (await lock.unlock())]
    },
  },
}

test('the guide lists exactly the differences that are demonstrated here', () => {
  assert.deepEqual(documentedDifferences(), Object.keys(DIFFERENCES))
})

for (const [name, difference] of Object.entries(DIFFERENCES)) {
  // An exiting process has only 100 ms to release its locks.
  test(`documented difference: ${name}`, name === 'exit' ? long('time limit') : {}, async () => {
    const libraries = [difference.original, ours]
    const observed = await Promise.all(libraries.map((one) => difference.observe(one, isolated())))
    assert.deepEqual(observed, difference.expected)
    assert.notDeepEqual(observed[0], observed[1])
  })
}

for (const [how, ending, inWorker] of [
  ['process.exit()', 'process.exit(0)', false],
  ['a normal exit', 'redis.quit()', false],
  ['quit()', 'redlock.quit()', false],
  ['a worker thread', 'redis.quit()', true],
] as const) {
  test(`no difference: an unreleased lock outlives ${how}`, async () => {
    for (const library of [redlock5, ours]) {
      const redis = isolated()
      const code = `redlock.acquire(['a', 'b'], ${LONG_MS}).then(() => ${ending})`
      await runProgram(library, redis, code, inWorker)
      assert.equal(await redis.exists('a', 'b'), 2, library.name)
    }
  })
}

test('no difference: calls wait through a restart if the Redis client does', async () => {
  for (const library of [redlock4, redlock5, ours]) {
    const node = await Node.start()
    const patient = library.create([
      ioredis(node, { retryStrategy: () => 50, maxRetriesPerRequest: null }),
    ])
    const impatient = library.create([await node.client()])
    const held = await patient.acquire(['held'], LONG_MS)
    node.down()
    const extended = outcome(() => held.extend(LONG_MS))
    await later(100)
    node.up()
    assert.equal(await extended, 'ok', library.name)
    node.down()
    const calls = ['a', 'b', 'b'].map((name) => outcome(() => patient.acquire([name], LONG_MS)))
    assert.notEqual(await outcome(() => impatient.acquire(['c'], LONG_MS)), 'ok', library.name)
    await node.restart()
    const acquired = (await Promise.all(calls)).filter((result) => result === 'ok')
    assert.equal(acquired.length, 2, library.name)
    assert.equal(await node.admin.exists('a', 'b'), 2, library.name)
  }
})

test('a restart of the only server gives no second holder', long('waits out a pause'), async () => {
  const node = await Node.start()
  const redis = ioredis(node, { retryStrategy: () => 50, maxRetriesPerRequest: null })
  const redlock = ours.create([redis], { retryCount: 0 })
  const held = await redlock.acquire(['held'], LONG_MS)
  await node.restart()
  const calls = ['held', 'free'].map((name) => outcome(() => redlock.acquire([name], LONG_MS)))
  assert.deepEqual(await Promise.all(calls), ['ExecutionError', 'ok'])
  await held.release()
})

test('calls fail if a server stays down, even if the Redis client queues without limit', async () => {
  const node = await Node.start()
  const redis = ioredis(node, { retryStrategy: () => 50, maxRetriesPerRequest: null })
  const calls: (() => Promise<unknown>)[] = []
  for (const retryCount of [0, 3]) {
    const redlock = ours.create([redis], { retryCount, retryDelay: 20 })
    const extended = await redlock.acquire([`extended-${retryCount}`], LONG_MS)
    const released = await redlock.acquire([`released-${retryCount}`], LONG_MS)
    calls.push(
      () => redlock.acquire(['a'], LONG_MS),
      () => redlock.using(['b'], LONG_MS, () => Promise.resolve()),
      () => extended.extend(LONG_MS),
      () => released.release(),
    )
  }
  node.down()
  const outcomes: string[] = []
  for (const call of calls) void outcome(call).then((result) => outcomes.push(result))
  await waitUntil('every call has ended', () => outcomes.length === calls.length)
  assert.deepEqual(new Set(outcomes), new Set(['ExecutionError']))
})

test('quit() ends a call that waits for a restart', async () => {
  const node = await Node.start()
  const redis = ioredis(node, { maxRetriesPerRequest: null })
  const redlock = ours.create([redis])
  await redis.ping()
  node.down()
  const call = outcome(() => redlock.lock('a', LONG_MS))
  await later(100)
  redlock.quit().catch(() => undefined)
  assert.equal(await call, 'LockError')
})

test('no difference: the messages of failed calls', async () => {
  for (const original of [redlock4, redlock5]) {
    const [theirs, mine] = await Promise.all(
      [original, ours].map(async (library) => {
        const redis = isolated()
        const redlock = library.create([redis], { retryCount: 1, retryDelay: 1 })
        const lock = (names: string[]): Promise<AnyLock> =>
          original === redlock4 ? redlock.lock(names, LONG_MS) : redlock.acquire(names, LONG_MS)
        const messageOf = (call: Promise<unknown>): Promise<string> =>
          call.then(String, (error: unknown) => (error as Error).message)
        const [both, lost, expired] = [await lock(['a', 'b']), await lock(['c']), await lock(['d'])]
        const busy = await messageOf(lock(['a', 'b']))
        await redis.del('a', 'b', 'c')
        return [
          busy,
          await messageOf(original === redlock4 ? both.unlock() : both.release()),
          await messageOf(lost.extend(LONG_MS)),
          await messageOf(Object.assign(expired, { expiration: 1 }).extend(LONG_MS)),
        ]
      }),
    )
    assert.deepEqual(mine, theirs)
  }
})

test('ids and durations are converted as in redlock 4', async () => {
  const id = { toString: () => '65f1c0de' }
  for (const library of [redlock4, ours]) {
    const redis = isolated()
    const redlock = library.create([redis])
    const lock = await redlock.lock([0, 1.5, 2n ** 64n, id, Buffer.from('ä')], '60000')
    assert.equal(await redis.exists('0', '1.5', '18446744073709551616', '65f1c0de', 'ä'), 5)
    await lock.extend('600000')
    assert.ok((await redis.pttl('0')) > LONG_MS)
    await redlock.unlock({ resource: lock.resource, value: lock.value })
    assert.equal(await redis.exists('0'), 0)
  }
  const redlock = ours.create([isolated()])
  for (const resource of [NaN, {}, null, [['a']], Buffer.from([0xff])]) {
    assert.equal(await outcome(() => redlock.lock(resource, LONG_MS)), INVALID)
  }
  for (const duration of ['', '5s', null]) {
    assert.equal(await outcome(() => redlock.lock('a', duration)), INVALID)
  }
})

test('the examples in the guide release their locks', async () => {
  const blocks = blocksOf('docs/guides/migrating-from-redlock.md')
  assert.equal(blocks.length, 2)
  const [server] = await startServers(1)
  const redis = new Redis(server.url)
  try {
    for (const { code } of blocks) {
      // The keys are checked before `quit()`, which would end a `using` call that is still running.
      const example = code
        .replaceAll('redis://127.0.0.1:6379', server.url)
        .replace('await redlock.quit()', 'export { redlock }')
      const { redlock } = await importExample<{ redlock: { quit(): Promise<void> } }>(example)
      const remaining = await redis.exists('account:1', 'workflow:9')
      await redlock.quit()
      assert.equal(remaining, 0)
    }
  } finally {
    await redis.quit()
    await server.stop()
  }
})
