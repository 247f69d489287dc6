/** A job's function that returns normally is done, unless it could have seen the loss of its lock. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once as eventOf } from 'node:events'
import { createServer, get } from 'node:http'
import type { AddressInfo } from 'node:net'
import { PassThrough } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { inspect } from 'node:util'
import { runInThisContext } from 'node:vm'

import { Redis } from 'ioredis'
import { Client, LeaseLostError, type Guard, type Once } from 'quorlock'
import { startServers } from 'quorlock-test-servers'

import { later, memory, waitUntil } from './nodes.js'

type Work = (guard: Guard, signal: AbortSignal) => unknown

const FAILURE = new Error('the upload failed')
const ignore = (): undefined => undefined

class Bench {
  readonly client: Client
  readonly job: Once
  /** The same job on another client. */
  readonly rival: Once

  constructor(t: TestContext) {
    const nodes = memory()
    const other = new Client(nodes)
    this.client = new Client(nodes)
    this.job = this.client.once('job', 60_000)
    this.rival = other.once('job', 60_000)
    t.after(() => Promise.all([this.client.close(), other.close()]))
  }

  async run(wrapper: string, work: Work): Promise<unknown> {
    if (wrapper === 'once.run') return this.job.run(work)
    return this.client.handle((await this.job.publish((ticket) => ticket)) ?? '', work)
  }

  lose(cause: string): Promise<unknown> {
    return cause === 'close' ? this.client.close(0) : this.client.simulateLoss('job')
  }

  /** Asserts that the result of `running` and the job's record both match `isDone`. */
  async expect(running: Promise<unknown>, isDone: boolean, label: string): Promise<void> {
    await (isDone
      ? assert.doesNotReject(running, label)
      : assert.rejects(running, LeaseLostError, label))
    assert.equal(await this.rival.isDone(), isDone, label)
  }
}

const fence = (guard: Guard): Promise<void> => guard.fence(ignore, { dialect: 'sqlite' })

/** Uses of a guard, with whether the job is done after a use before the loss, and after a use after the loss. */
const USES: Record<string, [use: (guard: Guard) => unknown, before: boolean, after: boolean]> = {
  nothing: [ignore, true, true],
  description: [(guard) => [inspect(guard), JSON.stringify(guard), guard.isAdopted], true, true],
  isHeld: [(guard) => guard.isHeld, true, false],
  loss: [(guard) => guard.loss, true, false],
  check: [
    (guard) => {
      guard.check()
    },
    true,
    false,
  ],
  extend: [(guard) => guard.extend(), true, false],
  fence: [fence, true, false],
  fenceSync: [
    (guard) => {
      guard.fenceSync(ignore)
    },
    true,
    false,
  ],
  fencingToken: [(guard) => guard.fencingToken, false, false],
  remainingMs: [(guard) => guard.remainingMs, false, false],
  signal: [(guard) => guard.signal, false, false],
  waitForLoss: [(guard) => void guard.waitForLoss(), false, false],
  keepUntil: [
    (guard) => {
      guard.keepUntil(Promise.resolve())
    },
    false,
    false,
  ],
  reenter: [(guard) => guard.reenter().release(), false, false],
}

for (const wrapper of ['once.run', 'handle']) {
  for (const cause of ['loss', 'close']) {
    test(`${wrapper} records a job after a ${cause}, unless the job could have seen it`, async (t) => {
      for (const [name, [use, before, after]] of Object.entries(USES)) {
        const [early, late] = [new Bench(t), new Bench(t)]
        const usesFirst: Work = async (guard) => {
          await use(guard)
          await early.lose(cause)
        }
        await early.expect(early.run(wrapper, usesFirst), before, `${name} before`)
        const usesLast: Work = (guard) =>
          late
            .lose(cause)
            .then(() => use(guard))
            .catch(ignore)
        await late.expect(late.run(wrapper, usesLast), after, `${name} after`)
      }
    })

    test(`${wrapper} does not record a job that caught a failed handover after a ${cause}`, async (t) => {
      for (const use of [
        (guard: Guard) => guard.detach(),
        (guard: Guard) => guard.publish(ignore),
        (guard: Guard) => guard.complete(),
      ]) {
        const bench = new Bench(t)
        const work: Work = (guard) =>
          bench
            .lose(cause)
            .then((): unknown => use(guard))
            .catch(ignore)
        await bench.expect(bench.run(wrapper, work), false, String(use))
      }
    })
  }

  test(`${wrapper} does not record background work that failed before the job returned`, async (t) => {
    const server = createServer(({ socket }) => socket.destroy()).listen(0, '127.0.0.1')
    t.after(() => server.close())
    await eventOf(server, 'listening')
    const exited = async (script: string): Promise<unknown> => {
      const child = spawn(process.execPath, ['-e', script])
      await eventOf(child, 'exit')
      return child
    }
    const broken = (): PassThrough => new PassThrough().on('error', ignore).destroy(FAILURE)
    const works: Record<string, Work> = {
      process: () => exited('process.exit(3)'),
      'killed process': () => exited('process.kill(process.pid)'),
      stream: broken,
      'stream in an array': () => [[Promise.resolve(broken())]],
      'web stream': () => {
        const stream = new ReadableStream({
          start: (source) => {
            source.error(FAILURE)
          },
        })
        stream.getReader()
        return stream
      },
      request: async () => {
        const request = get({ host: '127.0.0.1', port: (server.address() as AddressInfo).port })
        await eventOf(request, 'error')
        await later(10)
        return request
      },
      'promise of another guard': async (guard) => {
        const inner = guard.reenter()
        inner.keepUntil(Promise.reject(FAILURE))
        await later(10)
        await inner.release()
      },
    }
    for (const [name, work] of Object.entries(works)) {
      const bench = new Bench(t)
      await assert.rejects(bench.run(wrapper, work), Error, name)
      assert.equal(await bench.rival.isDone(), false, name)
    }
    const bench = new Bench(t)
    await bench.expect(
      bench.run(wrapper, () => exited('')),
      true,
      'a process that has succeeded',
    )
  })
}

test('the signal counts only if the function can receive it', async (t) => {
  const cannot = [
    '() => lose()',
    'async guard => lose("arguments")',
    '(guard /* , signal) */) => lose()',
    '(guard, // signal\n) => lose()',
    '({ resource = ")", ...rest } = {}) => lose()',
    '(guard = Math.max(1, 2)) => lose()',
    'async function named(guard) { return lose(1, 2) }',
    '({ ["a" + String(1)](guard) { return lose() } }).a1',
  ]
  const can = [
    '(guard, signal) => lose()',
    '(guard, { aborted }) => lose()',
    '(guard, signal = null) => lose()',
    '(guard = String(")"), signal) => lose()',
    '(guard = /[)]/, signal) => lose()',
    '(guard = `)`, signal) => lose()',
    '(guard /* ) => */, signal = null) => lose()',
    '(...all) => lose()',
    '(guard, ...rest) => lose()',
    'function () { return lose(arguments) }',
    '(() => lose()).bind(null)',
    'new Proxy(() => lose(), {})',
    '({ ["a" + String(1)](guard, signal = null) { return lose() } }).a1',
    '({ "a()"(...all) { return lose() } })["a()"]',
    'Object.defineProperty((guard, signal) => lose(), "length", { value: 0 })',
  ]
  for (const source of [...cannot, ...can]) {
    const bench = new Bench(t)
    // The compiler and the formatter would change these functions.
    const create = runInThisContext(`(lose) => ${source}`) as (lose: () => unknown) => Work
    await bench.expect(
      bench.job.run(create(() => bench.lose('loss'))),
      cannot.includes(source),
      source,
    )
  }
})

test('a job whose lease has expired is recorded', async (t) => {
  const bench = new Bench(t)
  await bench.expect(
    bench.job.run({ ttlMs: 200, renew: false }, () => later(300)),
    true,
    'expired',
  )
})

test('a job that ends in the second half of close() is recorded before close() resolves', async (t) => {
  const bench = new Bench(t)
  let closing: Promise<boolean> | undefined
  const running = bench.job.run(async () => {
    const other = await bench.client.mutex('other').acquire()
    const interrupted = eventOf(other.signal, 'abort')
    closing = bench.client.close(2_000)
    await Promise.all([interrupted, later(1_200)])
  })
  await bench.expect(running, true, 'second half')
  assert.equal(await closing, true)
})

test('a job that learns of close() from another call is not recorded', async (t) => {
  for (const step of [
    (client: Client) => client.close(0).then(() => client.mutex('mail').acquire()),
    (client: Client) => client.mutex('mail').using(() => client.close(0)),
  ]) {
    const bench = new Bench(t)
    await bench.expect(
      bench.job.run(() => step(bench.client).catch(ignore)),
      false,
      String(step),
    )
  }
})

test('a job that starts during close() is not recorded if it has caught a rejected step', async (t) => {
  const bench = new Bench(t)
  const earlier = (await bench.client.once('earlier', 60_000).begin()) ?? assert.fail()
  const closing = bench.client.close(60_000)
  await waitUntil('the client is closing', () => Reflect.get(bench.client, 'isClosing') === true)
  const running = bench.job.run(async () => {
    await earlier.complete()
    await assert.rejects(bench.client.once('step', 60_000).run(ignore), { code: 'QUORLOCK_CLOSED' })
  })
  await bench.expect(running, false, 'rejected step')
  await closing
})

test('once.run rejects if another holder has recorded the job', async (t) => {
  const bench = new Bench(t)
  const running = bench.job.run(async () => {
    await bench.lose('loss')
    assert.equal(await bench.rival.run(ignore), true)
  })
  await assert.rejects(running, LeaseLostError)
  assert.equal(await bench.rival.isDone(), true)
})

test('once.run rejects if its key has vanished unnoticed, and another holder has recorded the job', async (t) => {
  const [server] = await startServers(1)
  const options = { ttlMs: 120_000, connectTimeoutMs: 5_000 }
  const [first, second] = [new Client(server.url, options), new Client(server.url, options)]
  const redis = new Redis(server.url)
  t.after(async () => {
    await Promise.all([first.close(), second.close(), redis.quit()])
    await server.stop()
  })
  const running = first.once('job', 60_000).run(async () => {
    await redis.flushdb()
    assert.equal(await second.once('job', 60_000).run(ignore), true)
  })
  await assert.rejects(running, LeaseLostError)
  assert.equal(await second.once('job', 60_000).isDone(), true)
})

test('a job whose lease has expired is recorded even if its client is closed', async (t) => {
  for (const wrapper of ['once.run', 'handle']) {
    const { client, job, rival } = new Bench(t)
    const options = { ttlMs: 500, renew: false }
    const work = (): Promise<boolean> => later(600).then(() => client.close(0))
    if (wrapper === 'once.run') await job.run(options, work)
    else await client.handle((await job.publish((ticket) => ticket)) ?? '', options, work)
    assert.equal(await rival.isDone(), true, wrapper)
  }
})

test('complete() does not record a job whose kept work has failed', async (t) => {
  for (const failsFirst of [true, false]) {
    const bench = new Bench(t)
    const guard = (await bench.job.begin()) ?? assert.fail()
    const [failing, succeeding] = [Promise.withResolvers(), Promise.withResolvers()]
    guard.keepUntil(failing.promise)
    guard.keepUntil(succeeding.promise)
    if (!failsFirst) await guard.complete()
    failing.reject(FAILURE)
    await later(0)
    if (failsFirst) await assert.rejects(guard.complete(), FAILURE)
    succeeding.resolve(null)
    assert.equal(await bench.rival.run(ignore), true)
  }
})

for (const isWatched of [true, false]) {
  test(`a step ${isWatched ? 'fails' : 'is done'} if its enclosing work ${isWatched ? 'has' : 'lacks'} a signal`, async (t) => {
    const bench = new Bench(t)
    const step = (): Promise<void> =>
      bench.expect(
        bench.job.run(() => bench.lose('close')),
        !isWatched,
        'step',
      )
    let checked: Promise<void> | undefined
    const outer = bench.client.mutex('outer')
    const running = isWatched
      ? outer.using((_, signal) => (checked = step()).then(() => signal.aborted))
      : outer.using(() => (checked = step()))
    await running.catch(ignore)
    await checked
    assert.ok(checked !== undefined)
  })
}
