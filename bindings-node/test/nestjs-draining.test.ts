/** Tests the shutdown without `shutdownMs`. The cases run concurrently, because most must outlast its 5 s. */
import 'reflect-metadata'

import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { connect } from 'node:net'
import { Readable } from 'node:stream'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'

import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq'
import { Controller, Get, Global, Module, StreamableFile } from '@nestjs/common'
import type { INestApplication, ModuleMetadata, Type } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Interval } from '@nestjs/schedule'
import { Queue, type Job } from 'bullmq'
import { Client, LeaseLostError, type Guard } from 'quorlock'
import { currentGuard, Locked, QuorlockModule, Scheduled } from 'quorlock/nestjs'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { long, startServers, type Server } from 'quorlock-test-servers'

import { gc, later, memory, waitUntil } from './nodes.js'

/** Longer than the default 5 s plus the second of grace. */
const SLOW_MS = 6_500

let broker: Server
let last = 0
const cases = new Map<string, () => Promise<void>>()
/** The cases that reach the limits of 20 s and 26 s. */
const longCases: typeof cases = new Map()

before(async () => {
  ;[broker] = await startServers(1)
})

after(() => broker.stop())

async function start(
  metadata: ModuleMetadata,
  nodes = memory(),
  shutdownMs?: number,
): Promise<INestApplication> {
  @Module({
    ...metadata,
    imports: [QuorlockModule.forRoot({ nodes, shutdownMs }), ...(metadata.imports ?? [])],
  })
  class App {}

  const app = await NestFactory.create(App, { logger: false })
  return app.init()
}

/** Closes an application, and fails if that takes longer than Kubernetes' default grace period. */
async function closeInTime(app: INestApplication): Promise<void> {
  const isKilled = sleep(30_000, true, { ref: false })
  const isClosed = app.close().then(() => false)
  assert.equal(await Promise.race([isKilled, isClosed]), false, 'the shutdown took 30 s')
}

/** Closes an application while `processor` runs a job, and returns the job's state and its failed attempts. */
async function closeDuringJob(
  processor: Type,
  close = (app: INestApplication) => app.close(),
): Promise<[state: string, failures: number]> {
  const name = `draining-${++last}`
  const connection = { host: '127.0.0.1', port: broker.port }
  Processor(name)(processor)
  const imports = [BullModule.forRoot({ connection }), BullModule.registerQueue({ name })]
  const app = await start({ imports, providers: [processor] })
  const queue = new Queue(name, { connection })
  try {
    const job = await queue.add('job', {})
    await waitUntil('the job holds a lock', () => app.get(Client).stats().acquired > 0)
    await close(app)
    const state = await job.getState()
    if (state !== 'completed') {
      const { logs } = await queue.getJobLogs(job.id ?? '')
      const stored = await queue.getJob(job.id ?? '')
      assert.match(logs.join(), /shutdownMs/, inspect({ state, logs, errors: stored?.stacktrace }))
    }
    return [state === 'delayed' ? 'waiting' : state, await queue.getFailedCount()]
  } finally {
    await queue.close()
  }
}

type Body = (guard: Guard, signal: AbortSignal) => Promise<unknown>

function lockedHost(body: Body): Type {
  return class extends LockedWorkerHost<object, void> {
    constructor() {
      super(undefined, { key: () => 'job' })
    }

    protected override async work(_: Job, guard: Guard, signal: AbortSignal): Promise<void> {
      await body(guard, signal)
    }
  }
}

const FINISHING: Record<string, Body> = {
  'ignores its signal': () => later(SLOW_MS),
  'used its signal only at the start': async (_, signal) => {
    await sleep(1, undefined, { signal })
    signal.throwIfAborted()
    await later(SLOW_MS)
  },
  'passes its signal on': (_, signal) => sleep(SLOW_MS, undefined, { signal }),
  'checks its lock at the end': async (guard) => {
    await later(SLOW_MS)
    guard.check()
  },
}
for (const [name, body] of Object.entries(FINISHING)) {
  cases.set(`a slow job that ${name} completes`, async () => {
    assert.deepEqual(await closeDuringJob(lockedHost(body)), ['completed', 0])
  })
}

class Nested {
  @Locked('nested')
  async untilAborted(): Promise<void> {
    await once(currentGuard().signal, 'abort')
  }
}

async function pollLock(guard: Guard): Promise<void> {
  while (guard.isHeld) await later(50)
}

const UNTIL_ABORTED: Record<string, Body> = {
  'polls its signal': async (_, signal) => {
    while (!signal.aborted) await later(50)
  },
  'polls its signal rarely': async (_, signal) => {
    // The fourth read, at 28 s, is well after the 26 s limit and well before the 30 s timeout of this test.
    while (!signal.aborted) await later(7_000)
  },
  'listens to its signal': (_, signal) => once(signal, 'abort'),
  "listens to its guard's signal": (guard) => once(guard.signal, 'abort'),
  'combines its signal': (_, signal) => once(AbortSignal.any([signal]), 'abort'),
  'polls a combined signal': async (_, signal) => {
    const combined = AbortSignal.any([signal])
    while (!combined.aborted) await later(50)
  },
  'starts to listen late': async (_, signal) => {
    await later(SLOW_MS)
    await sleep(600_000, undefined, { signal })
  },
  'waits for the loss': (guard) => guard.waitForLoss(),
  'polls its lock': pollLock,
  'hangs after the abort': (_, signal) => once(signal, 'abort').then(() => new Promise(() => 0)),
}
for (const [name, body] of Object.entries(UNTIL_ABORTED)) {
  longCases.set(`a job that ${name} is stopped and requeued`, async () => {
    assert.deepEqual(await closeDuringJob(lockedHost(body), closeInTime), ['waiting', 0])
  })
}

cases.set('a job whose nested function waits for its signal is stopped and requeued', async () => {
  const body: Body = (guard) =>
    guard.client.mutex('inner').using((_, signal) => once(signal, 'abort'))
  assert.deepEqual(await closeDuringJob(lockedHost(body)), ['waiting', 0])
})

cases.set('a function that first combines its signal after the limit is stopped', async () => {
  let combined: AbortSignal | undefined
  const body: Body = (guard) =>
    guard.client.mutex('inner').using(async (_, signal) => {
      await later(SLOW_MS)
      combined = AbortSignal.any([signal])
      await sleep(20_000, undefined, { signal: combined })
    })
  assert.deepEqual(await closeDuringJob(lockedHost(body)), ['waiting', 0])
  assert.ok(combined?.reason instanceof LeaseLostError)
})

longCases.set('a job that never checks its lock has no limit', async () => {
  const body: Body = async (guard) => {
    for (let step = 0; step < 32; step++) {
      guard.keepUntil(Promise.resolve())
      await guard.client.mutex('inner').using(() => sleep(1_000, inspect(guard)))
    }
  }
  assert.deepEqual(await closeDuringJob(lockedHost(body)), ['completed', 0])
})

cases.set(
  'an ordinary processor keeps acquiring locks, with signals that are not aborted',
  async () => {
    class Payouts extends WorkerHost {
      async process(): Promise<void> {
        for (let account = 0; account < 13; account++) await this.pay(account)
      }

      @Locked('account:{0}')
      async pay(_: number): Promise<void> {
        await sleep(SLOW_MS / 13, undefined, { signal: currentGuard().signal })
      }
    }
    assert.deepEqual(await closeDuringJob(Payouts), ['completed', 0])
  },
)

cases.set('slow requests, waiting requests and downloads succeed', async () => {
  let started = 0

  @Controller()
  class Pages {
    @Get('slow')
    @Locked({ key: 'page', waitMs: 60_000 })
    async slow(): Promise<string> {
      started++
      await later(SLOW_MS)
      return 'slow'
    }

    @Get('waiting')
    async waiting(): Promise<string> {
      started++
      await waitUntil('all requests run', () => started === 3)
      return this.next()
    }

    @Get('download')
    @Locked('download')
    download(): Promise<StreamableFile> {
      started++
      async function* parts(): AsyncGenerator<string> {
        yield 'down'
        await later(SLOW_MS)
        yield 'load'
      }
      return Promise.resolve(new StreamableFile(Readable.from(parts())))
    }

    @Locked({ key: 'page', waitMs: 60_000 })
    next(): Promise<string> {
      return Promise.resolve('waiting')
    }
  }

  const app = await start({ controllers: [Pages] })
  await app.listen(0, '127.0.0.1')
  const url = await app.getUrl()
  const paths = ['slow', 'waiting', 'download']
  const bodies = Promise.all(paths.map(async (path) => (await fetch(`${url}/${path}`)).text()))
  await waitUntil('all requests run', () => started === 3)
  await app.close()
  assert.deepEqual(await bodies, paths)
})

for (const decorator of ['Scheduled', 'Locked']) {
  cases.set(`a timer's @${decorator}() method finishes before other modules close`, async () => {
    const events: string[] = []

    class Database {
      onModuleDestroy(): void {
        events.push('closed')
      }
    }

    @Global()
    @Module({ providers: [Database] })
    class Shared {}

    @Module({ providers: [Database] })
    class Feature {}

    class Tasks {
      @Interval(60_000)
      @(decorator === 'Locked' ? Locked('task') : Scheduled('task'))
      async run(): Promise<void> {
        events.push('started')
        await later(500)
        events.push('finished')
      }
    }

    const app = await start({ imports: [Shared, Feature], providers: [Database, Tasks] })
    const running = app.get(Tasks).run()
    await waitUntil('the method starts', () => events.length > 0)
    await app.close()
    await running
    assert.deepEqual(events, ['started', 'finished', 'closed', 'closed', 'closed'])
  })
}

/** Closes an application during a scheduled method, then calls `afterClose`. Returns the recorded outcome. */
async function closeDuringFiring(
  body: Body,
  afterClose?: (other: Client) => Promise<void>,
): Promise<unknown> {
  let hasStarted = false

  class Tasks {
    @Scheduled({ key: 'task', windowMs: 60_000 })
    async run(): Promise<void> {
      hasStarted = true
      await body(currentGuard(), currentGuard().signal)
    }
  }

  const nodes = memory()
  const other = new Client(nodes)
  const app = await start({ providers: [Tasks] }, nodes)
  // The shutdown leaves the leader's lock to expire, and one case waits for that.
  const election = app.get(Client).elect('leader', { ttlMs: 4_000 })
  await (await election.waitUntilLeader()).release()
  const running = app.get(Tasks).run()
  running.catch(() => undefined)
  await waitUntil('the method starts', () => hasStarted)
  await app.close()
  assert.equal(election.isLeader, false)
  await afterClose?.(other)
  const error = await running.catch((thrown: unknown) => (thrown as { code: string }).code)
  await other.mutex('task').acquire()
  const run = await other.schedule('task').lastRun()
  await other.close()
  return [error, run?.outcome === 'succeeded']
}

cases.set('a hung method does not block the shutdown, and is recorded if it ends', async () => {
  let finish: (() => void) | undefined
  const hang = (): Promise<void> => new Promise((resolve) => (finish = resolve))
  const outcome = await closeDuringFiring(hang, async (other) => {
    assert.equal(await other.mutex('task').tryAcquire(), null)
    await other.mutex('leader').acquire()
    finish?.()
  })
  assert.deepEqual(outcome, [undefined, true])
})

for (const shutdownMs of [undefined, 8_000, Infinity]) {
  for (const hook of ['onModuleDestroy', 'beforeApplicationShutdown']) {
    ;(shutdownMs !== Infinity ? cases : longCases).set(
      `its provider's ${hook} stops a scheduled method (shutdownMs: ${shutdownMs})`,
      async () => {
        const nodes = memory()
        await using other = new Client(nodes)
        const events: string[] = []
        const hooks = new EventEmitter()

        class Outbox {
          @Scheduled({ key: 'outbox', windowMs: 60_000 })
          async drain(): Promise<void> {
            events.push('started')
            await once(hooks, 'stop', { signal: currentGuard().signal })
            currentGuard().check()
          }

          [hook](): void {
            events.push('hook')
            hooks.emit('stop')
          }
        }

        const app = await start({ providers: [Outbox] }, nodes, shutdownMs)
        const running = app.get(Outbox).drain()
        await waitUntil('the method starts', () => events.length > 0)
        await app.close()
        await running
        assert.deepEqual(events, ['started', 'hook'])
        assert.equal((await other.schedule('outbox').lastRun())?.outcome, 'succeeded')
      },
    )
  }
}

for (const shutdownMs of [undefined, 6_000]) {
  const name = `a hook that stops and awaits a method lets its last batch finish (shutdownMs: ${shutdownMs})`
  cases.set(name, async () => {
    const nodes = memory()
    await using other = new Client(nodes)
    const events: string[] = []
    let hookMs = 0

    class Outbox {
      draining: Promise<void> | undefined

      @Scheduled({ key: 'outbox', windowMs: 60_000 })
      run(): Promise<void> {
        return (this.draining = this.drain())
      }

      async drain(): Promise<void> {
        await waitUntil('the hook runs', () => hookMs > 0)
        await later(2_500)
        events.push((await other.mutex('outbox').tryAcquire()) === null ? 'locked' : 'unlocked')
      }

      async onModuleDestroy(): Promise<void> {
        hookMs = performance.now()
        await this.draining
        events.push('closed')
      }
    }

    const app = await start({ providers: [Outbox] }, nodes, shutdownMs)
    const running = Promise.allSettled([app.get(Outbox).run()])
    await waitUntil('the method starts', () => app.get(Outbox).draining !== undefined)
    const sinceMs = performance.now()
    await app.close()
    assert.ok(hookMs - sinceMs >= (shutdownMs ?? 6_000), 'the hook waits for the whole limit')
    assert.deepEqual(events, ['locked', 'closed'])
    assert.equal((await running)[0].status, 'fulfilled')
  })
}

for (const actor of ['stopped method', 'hook', 'hook of a finished method']) {
  cases.set(`after a scheduled method delays the hooks, the ${actor} can use locks`, async () => {
    const events: string[] = []
    const [hooks, finishes] = [new EventEmitter(), actor === 'hook of a finished method']
    const lastStep = async (): Promise<void> => {
      await later(finishes ? 4_000 : 1_500)
      const mutex = app.get(Client).mutex('last')
      await mutex.using(() => events.push('recorded'))
    }

    class Outbox {
      @Scheduled({ key: 'outbox', windowMs: 60_000 })
      async drain(): Promise<void> {
        events.push('started')
        await once(hooks, 'stop', finishes ? { signal: currentGuard().signal } : {})
        if (actor === 'stopped method') await lastStep()
      }

      async onModuleDestroy(): Promise<void> {
        hooks.emit('stop')
        if (actor !== 'stopped method') await lastStep()
      }
    }

    const app = await start({ providers: [Outbox] }, memory(), 8_000)
    const running = app.get(Outbox).drain()
    await waitUntil('the method starts', () => events.length > 0)
    if (finishes) setTimeout(() => hooks.emit('stop'), 5_000)
    await Promise.all([app.close(), running])
    assert.deepEqual(events, ['started', 'recorded'])
  })
}

/** Closes an application during a scheduled method, which `isDone` ends. The hook belongs to another provider. */
async function closeWithOtherHook(
  shutdownMs: number | undefined,
  isDone: (hasHookRun: boolean, batches: number) => boolean,
): Promise<{ hasHookRun: boolean }> {
  let [hasHookRun, batches] = [false, 0]

  class Lifecycle {
    onModuleDestroy(): void {
      hasHookRun = true
    }
  }

  class Outbox {
    @Scheduled({ key: 'outbox', windowMs: 60_000 })
    async drain(): Promise<{ hasHookRun: boolean }> {
      while (!isDone(hasHookRun, batches++) && currentGuard().isHeld) await later(100)
      return { hasHookRun }
    }
  }

  const app = await start({ providers: [Lifecycle, Outbox] }, memory(), shutdownMs)
  const running = app.get(Outbox).drain()
  await waitUntil('the method starts', () => batches > 0)
  return (await Promise.all([running, app.close()]))[0]
}

for (const shutdownMs of [undefined, 3_000, Infinity]) {
  const name = `another provider's hook stops a scheduled method (shutdownMs: ${shutdownMs})`
  ;(shutdownMs === Infinity ? longCases : cases).set(name, async () => {
    await closeWithOtherHook(shutdownMs, (hasHookRun) => hasHookRun)
  })
}

cases.set(
  'shutdownMs lets a slow scheduled method finish before other providers close',
  async () => {
    const result = await closeWithOtherHook(60_000, (_, batches) => batches * 100 >= SLOW_MS)
    assert.deepEqual(result, { hasHookRun: false })
  },
)

longCases.set('shutdownMs delays the hooks for more than 20 s', async () => {
  const result = await closeWithOtherHook(60_000, (_, batches) => batches >= 210)
  assert.deepEqual(result, { hasHookRun: false })
})

/** Closes an application during a scheduled method whose class has the empty `hook`. Returns the order of events. */
async function closeWithDatabase(
  body: Body,
  shutdownMs?: number,
  hook = 'none',
): Promise<string[]> {
  const events: string[] = []

  class Database {
    onModuleDestroy(): void {
      events.push('closed')
    }
  }

  class Tasks {
    @Scheduled({ key: 'task', windowMs: 60_000 })
    async run(): Promise<void> {
      events.push('started')
      await body(currentGuard(), currentGuard().signal)
      events.push('ended')
    }
  }
  Object.assign(Tasks.prototype, { [hook]: () => undefined })

  const app = await start({ providers: [Database, Tasks] }, memory(), shutdownMs)
  const running = Promise.allSettled([app.get(Tasks).run()])
  await waitUntil('the method starts', () => events.length > 0)
  await Promise.all([app.close(), running])
  return events.slice(1)
}

for (const hook of ['onModuleDestroy', 'beforeApplicationShutdown', 'onApplicationShutdown']) {
  cases.set(`${hook} does not shorten the wait for a scheduled method`, async () => {
    const results = await Promise.all([
      closeWithDatabase(() => later(2_000), undefined, hook),
      closeWithDatabase(() => later(SLOW_MS), 25_000, hook),
      closeWithDatabase(() => later(SLOW_MS), Infinity, hook),
    ])
    for (const events of results) assert.deepEqual(events, ['ended', 'closed'])
  })
}

const untilAborted: Body = (_, signal) => once(signal, 'abort')

for (const shutdownMs of [undefined, 3_000]) {
  cases.set(`a signal stops a method before the hooks (shutdownMs: ${shutdownMs})`, async () => {
    const events = await closeWithDatabase(untilAborted, shutdownMs)
    assert.deepEqual(events, ['ended', 'closed'])
  })
}

cases.set('shutdownMs includes the time before the hooks', async () => {
  let signal: AbortSignal | undefined

  class Tasks {
    @Scheduled({ key: 'task', windowMs: 60_000 })
    async run(): Promise<void> {
      signal = currentGuard().signal
      await once(signal, 'abort')
    }

    async onModuleDestroy(): Promise<void> {
      assert.equal(signal?.aborted, false)
      // Timers with the same delay fire in order, and the shutdown has started its timer first.
      await later(1_000)
      await assert.rejects(app.get(Client).mutex('late').tryAcquire(), { code: 'QUORLOCK_CLOSED' })
    }
  }

  const app = await start({ providers: [Tasks] }, memory(), 3_000)
  const running = assert.rejects(app.get(Tasks).run(), { code: 'QUORLOCK_LEASE_LOST' })
  await waitUntil('the method starts', () => signal)
  await Promise.all([app.close(), running])
})

const ENDLESS: Record<string, Body> = {
  'its signal is aborted': (_, signal) => once(signal, 'abort'),
  'its lock is lost': pollLock,
}
for (const [name, body] of Object.entries(ENDLESS)) {
  cases.set(`a scheduled method that runs until ${name} is stopped and not recorded`, async () => {
    assert.deepEqual(await closeDuringFiring(body), ['QUORLOCK_LEASE_LOST', false])
  })
}

cases.set('a hook can still stop other work cleanly after a slow scheduled method', async () => {
  class Tasks {
    started = 0
    isStopping = false

    @Scheduled({ key: 'task', windowMs: 60_000 })
    async run(): Promise<void> {
      this.started++
      await once(currentGuard().signal, 'abort')
    }

    @Locked('poller')
    async poll(): Promise<string> {
      this.started++
      while (!this.isStopping && !currentGuard().signal.aborted) await later(10)
      return 'stopped'
    }

    onModuleDestroy(): void {
      this.isStopping = true
    }
  }

  const app = await start({ providers: [Tasks] })
  const tasks = app.get(Tasks)
  const outcomes = Promise.allSettled([tasks.run(), tasks.poll()])
  await waitUntil('both methods start', () => tasks.started === 2)
  await app.close()
  assert.deepEqual(
    (await outcomes).map(({ status }) => status),
    ['rejected', 'fulfilled'],
  )
})

cases.set('the shutdown of one application does not affect another', async () => {
  const nodes = memory()
  const apps = [await start({ providers: [Nested] }), await start({ providers: [Nested] }, nodes)]
  const ended: number[] = []
  const calls = apps.map((app, index) =>
    app
      .get(Nested)
      .untilAborted()
      .catch(() => ended.push(index)),
  )
  const sinceMs = performance.now()
  await apps[0]?.close()
  assert.ok(performance.now() - sinceMs > 4_900)
  await calls[0]
  assert.deepEqual(ended, [0])
  await apps[1]?.get(Client).close()
  await calls[1]
  await apps[1]?.close()
})

class Background {
  task: Promise<unknown> | undefined

  @Locked({ key: 'method', waitMs: 600_000 })
  async run(body: Body): Promise<void> {
    await body(currentGuard(), currentGuard().signal)
  }

  async onModuleDestroy(): Promise<void> {
    await this.task?.catch(() => undefined)
  }
}

/** Closes an application whose hook awaits `task`. Another client holds the lock `held`. */
async function closeDuringTask(
  task: (client: Client, service: Background, other: Client) => Promise<unknown>,
  held = 'held',
): Promise<unknown> {
  const nodes = memory()
  await using other = new Client(nodes)
  await using _ = await other.mutex(held).acquire()
  const app = await start({ providers: [Background] }, nodes)
  const service = app.get(Background)
  service.task = task(app.get(Client), service, other)
  await closeInTime(app)
  return await service.task
}

const CLOSED = { code: 'QUORLOCK_CLOSED' }
const INTERRUPTED = { code: 'QUORLOCK_LEASE_LOST', message: /shutdownMs/ }

cases.set('a leader is stopped, keeps its lock meanwhile, and cannot campaign again', async () => {
  await closeDuringTask(async (client, _, other) => {
    const election = client.elect('leader')
    await using term = await election.waitUntilLeader()
    while (election.isLeader) await later(50)
    assert.equal(term.loss, 'closed')
    await assert.rejects(election.waitUntilLeader(), CLOSED)
    assert.throws(() => client.elect('another'), CLOSED)
    await later(200)
    assert.equal(await other.mutex('leader').tryAcquire(), null)
  })
})

cases.set('a leader is stopped even if its election was garbage-collected', async () => {
  await closeDuringTask(async (client) => {
    await using term = await client.elect('leader').waitUntilLeader()
    await later(50)
    gc()
    // Neither the signal nor `isHeld` is used, because a shutdown has other limits for those.
    while (term.loss === null) await later(50)
    assert.equal(term.loss, 'closed')
  })
})

cases.set('the standby of an election is stopped', () =>
  assert.rejects(
    closeDuringTask((client) => client.elect('held').waitUntilLeader()),
    CLOSED,
  ),
)

cases.set('the standby of a schedule is stopped', () =>
  assert.rejects(
    closeDuringTask((client) => client.schedule('held').run({ due: Date.now() }, () => 0)),
    { ...CLOSED, message: /within 5000 ms/ },
  ),
)

cases.set('the error of an interrupted method names shutdownMs', () =>
  assert.rejects(
    closeDuringTask((_, service) => service.run((_, signal) => once(signal, 'abort'))),
    INTERRUPTED,
  ),
)

longCases.set('a method that polls its lock is stopped', () =>
  assert.rejects(
    closeDuringTask((_, service) => service.run(pollLock)),
    INTERRUPTED,
  ),
)

longCases.set('a check() loop on an acquired guard is stopped', async () => {
  const loop = async (client: Client): Promise<void> => {
    await using guard = await client.mutex('free').acquire()
    for (;;) {
      guard.check()
      await later(50)
    }
  }
  await assert.rejects(closeDuringTask(loop), INTERRUPTED)
})

longCases.set('a method that waits for its lock is stopped', () =>
  assert.rejects(
    closeDuringTask((_, service) => service.run(pollLock), 'method'),
    CLOSED,
  ),
)

longCases.set('a waiting acquire() is stopped', () =>
  assert.rejects(
    closeDuringTask((client) => client.mutex('held').acquire({ waitMs: 600_000 })),
    CLOSED,
  ),
)

const LOOPS: Record<
  string,
  (client: Client, service: Background, turn: number) => Promise<unknown>
> = {
  'one lock': (client) => client.mutex('free').using(() => later(100)),
  'a new lock each time': (client, _, turn) => client.mutex(`free:${turn}`).using(() => later(100)),
  'a held lock': (client) =>
    client
      .mutex('held')
      .tryAcquire()
      .then(() => later(100)),
  'locks in bulk': (client, _, turn) =>
    client.publishMany([{ lock: client.mutex(`bulk:${turn}`), data: 100 }], (_, ms) => later(ms)),
  'a lock with @Locked()': (_, service) => service.run(() => later(100)),
}
for (const [name, step] of Object.entries(LOOPS)) {
  const loop = async (client: Client, service: Background): Promise<void> => {
    for (let turn = 0; ; turn++) await step(client, service, turn)
  }
  longCases.set(`a hook's loop that acquires ${name} is stopped`, () =>
    assert.rejects(closeDuringTask(loop), { ...CLOSED, message: /shutdownMs/ }),
  )
}

longCases.set("a slow hook's separate acquisitions are not a loop", () =>
  closeDuringTask(async (client) => {
    await later(500)
    await client.mutex('first').using(() => 0)
    await later(21_000)
    for (const name of ['first', 'second', 'second']) await client.mutex(name).using(() => 0)
  }).then(() => undefined),
)

longCases.set("a hook's loop is stopped although a connection stays open", async () => {
  const app = await start({ providers: [Background] })
  await app.listen(0, '127.0.0.1')
  const socket = connect(Number(new URL(await app.getUrl()).port), '127.0.0.1')
  await once(socket, 'connect')
  const service = app.get(Background)
  const loop = async (): Promise<void> => {
    for (;;) await service.run(() => later(100))
  }
  service.task = loop().finally(() => socket.destroy())
  await closeInTime(app)
  await assert.rejects(service.task, CLOSED)
})

longCases.set(
  'a request of 30 s keeps acquiring locks, and so does the hook after it',
  async () => {
    const events: string[] = []

    @Controller()
    class Pages {
      constructor(private readonly client: Client) {}

      @Get()
      async page(): Promise<string> {
        events.push('started')
        for (let step = 0; step < 30; step++)
          await this.client.mutex('step').using(() => later(1_000))
        return 'done'
      }

      async onModuleDestroy(): Promise<void> {
        await this.client.mutex('hook').using(() => events.push('first hook'))
      }

      async onApplicationShutdown(): Promise<void> {
        await this.client.mutex('hook').using(() => events.push('last hook'))
      }
    }

    const app = await start({ controllers: [Pages] })
    await app.listen(0, '127.0.0.1')
    const body = fetch(await app.getUrl()).then((response) => response.text())
    await waitUntil('the request runs', () => events.length > 0)
    await app.close()
    assert.equal(await body, 'done')
    assert.deepEqual(events, ['started', 'first hook', 'last hook'])
  },
)

const CONCURRENT = { concurrency: true, timeout: 60_000 }

test('a shutdown with default settings', CONCURRENT, async (t) => {
  await Promise.all([...cases].map(([name, run]) => t.test(name, run)))
})

test('the longer default limit', { ...CONCURRENT, ...long('waits for up to 32 s') }, async (t) => {
  await Promise.all([...longCases].map(([name, run]) => t.test(name, run)))
})
