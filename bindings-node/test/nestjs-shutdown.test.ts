import 'reflect-metadata'

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { BullModule, getQueueToken, Processor, WorkerHost } from '@nestjs/bullmq'
import {
  Controller,
  Get,
  Injectable,
  Module,
  Scope,
  type DynamicModule,
  type INestApplicationContext,
  type OnApplicationShutdown,
  type Type,
} from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Queue, type Job } from 'bullmq'
import { Client } from 'quorlock'
import { addLocked, type Locked as LockedData } from 'quorlock/bullmq'
import { currentGuard, Locked, QuorlockModule, QuorlockTestingModule } from 'quorlock/nestjs'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { IS_LONG, startServers, type Server } from 'quorlock-test-servers'

import { later, memory, waitUntil } from './nodes.js'

let broker: Server
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
})

after(() => broker.stop())

interface Payment {
  readonly id: number
}

@Injectable()
class Payments {
  @Locked('payment:{0}')
  async pay(_: number): Promise<void> {
    await later(10)
  }
}

/** What BullMQ needs, for a queue of this name. */
function bull(name: string): DynamicModule[] {
  const connection = { host: '127.0.0.1', port: broker.port }
  return [BullModule.forRoot({ connection }), BullModule.registerQueue({ name })]
}

/** Closes an application in the midst of its jobs; the reasons of those that failed. */
async function closedAtWork(
  name: string,
  processor: Type,
  order: 'locks first' | 'locks last',
): Promise<string[]> {
  const locks = QuorlockModule.forRoot({ nodes: memory() })

  @Module({
    imports: order === 'locks first' ? [locks, ...bull(name)] : [...bull(name), locks],
    providers: [Payments, processor],
  })
  class App {}

  const app = await NestFactory.createApplicationContext(App, { logger: false })
  const queue = new Queue<Payment>(name, { connection: { host: '127.0.0.1', port: broker.port } })
  const jobs = Array.from({ length: 200 }, (_, id) => ({ name: 'pay', data: { id } }))
  await queue.addBulk(jobs)
  await waitUntil('five jobs are completed', async () => (await queue.getCompletedCount()) >= 5)
  await app.close()
  const failed = await queue.getFailed()
  assert.ok((await queue.getWaitingCount()) > 0, 'it was closed at work')
  await queue.close()
  return failed.map((job) => job.failedReason)
}

test('what a worker has taken ends well, wherever the locks are imported', async () => {
  const [first, second, third] = [++last, ++last, ++last].map((number) => `closing-${number}`)
  assert.ok(first && second && third)

  @Processor(first, { concurrency: 4 })
  class Orders extends WorkerHost {
    constructor(private readonly payments: Payments) {
      super()
    }

    process(job: Job<Payment>): Promise<void> {
      return this.payments.pay(job.data.id)
    }
  }

  @Processor(second, { concurrency: 4 })
  class MoreOrders extends Orders {}

  @Processor({ name: third, scope: Scope.REQUEST }, { concurrency: 4 })
  class OrdersEach extends Orders {}

  const failed = await Promise.all([
    closedAtWork(first, Orders, 'locks first'),
    closedAtWork(second, MoreOrders, 'locks last'),
    closedAtWork(third, OrdersEach, 'locks first'),
  ])
  assert.deepEqual(failed, [[], [], []])
})

test('locks can be used until the last hook of an application has run', async () => {
  const seen: boolean[] = []

  @Injectable()
  class Farewell implements OnApplicationShutdown {
    constructor(private readonly client: Client) {}

    async onApplicationShutdown(): Promise<void> {
      await later(5)
      seen.push(await this.client.mutex('farewell').using((guard) => guard.isHeld))
    }
  }

  @Module({ providers: [Farewell] })
  class Inner {}

  const locks = QuorlockModule.forRoot({ nodes: memory() })

  @Module({ imports: [Inner, locks], providers: [Farewell] })
  class Before {}

  @Module({ imports: [locks, Inner], providers: [Farewell] })
  class After {}

  for (const App of [Before, After]) {
    const app = await NestFactory.createApplicationContext(App, { logger: false })
    await app.close()
    await assert.rejects(app.get(Client).mutex('a').acquire(), { code: 'QUORLOCK_CLOSED' })
  }
  assert.deepEqual(seen, [true, true, true, true])
})

test(
  'a shutdown takes little more than its limit, whatever a request does',
  { timeout: 20_000 },
  async () => {
    const started = new Set<string>()
    const aborted = new Set<string>()

    @Controller()
    class Pages {
      @Locked('heeds')
      @Get('heeds')
      async heeds(): Promise<string> {
        started.add('heeds')
        const { signal } = currentGuard()
        await waitUntil('the signal is aborted', () => signal.aborted)
        aborted.add('heeds')
        return 'stopped'
      }

      @Locked('hangs')
      @Get('hangs')
      async hangs(): Promise<never> {
        started.add('hangs')
        currentGuard().signal.addEventListener('abort', () => aborted.add('hangs'))
        return new Promise(() => undefined)
      }
    }

    const nodes = memory()
    const outside = new Client(nodes)
    const closes = async (path: string): Promise<void> => {
      @Module({
        imports: [QuorlockModule.forRoot({ nodes, shutdownMs: 100, ttlMs: 120_000 })],
        controllers: [Pages],
      })
      class App {}

      const app = await NestFactory.create(App, { logger: false })
      await app.listen(0, '127.0.0.1')
      const answer = fetch(`${await app.getUrl()}/${path}`)
      await waitUntil('the request runs', () => started.has(path))
      const since = Date.now()
      await app.close()
      const tookMs = Date.now() - since
      assert.ok(tookMs >= 100, `${path}: ${tookMs} ms`)
      if (IS_LONG) assert.ok(tookMs < 2_500, `${path}: ${tookMs} ms`)
      assert.ok(aborted.has(path))
      assert.equal((await answer).status, 500, 'the caller is told')
      if (path === 'hangs') assert.equal(await outside.mutex(path).tryAcquire(), null)
      else await outside.mutex(path).acquire()
    }
    await Promise.all([closes('heeds'), closes('hangs')])
    await outside.close()
  },
)

test(
  'a job that outlasts the shutdown keeps its lock until it ends',
  { timeout: 20_000 },
  async () => {
    const name = `hanging-${++last}`
    const nodes = memory()
    let finish: (() => void) | undefined

    @Processor(name)
    class Orders extends LockedWorkerHost<Payment, void> {
      protected override work(): Promise<void> {
        return new Promise((resolve) => (finish = resolve))
      }
    }

    @Module({
      imports: [QuorlockModule.forRoot({ nodes, shutdownMs: 50, ttlMs: 6_000 }), ...bull(name)],
      providers: [Orders],
    })
    class App {}

    const app = await NestFactory.createApplicationContext(App, { logger: false })
    const queue = app.get<Queue<LockedData<Payment>>>(getQueueToken(name))
    const job = await addLocked(queue, app.get(Client).mutex('payment:1'), 'pay', { id: 1 })
    assert.ok(job)
    await waitUntil('the job starts', () => finish)
    const since = Date.now()
    await app.close()
    if (IS_LONG) assert.ok(Date.now() - since < 2_000)
    const outside = new Client(nodes)
    const mutex = outside.mutex('payment:1')
    await assert.rejects(app.get(Client).mutex('other').acquire(), { code: 'QUORLOCK_CLOSED' })
    let leastMs = Infinity
    await waitUntil('the lock is renewed', async () => {
      const { locks } = await outside.locks(mutex.name)
      const leftMs = locks[0]?.holders[0]?.remainingMs ?? assert.fail('the lock is free')
      leastMs = Math.min(leastMs, leftMs)
      return leftMs > leastMs + 500
    })
    finish?.()
    await mutex.acquire()
    await outside.close()
  },
)

test('modules with the same options have one client, others their own', async () => {
  const nodes = memory()
  const clients: Client[] = []

  function feature(place: number, module: DynamicModule): Type {
    @Module({ imports: [module] })
    class Feature {
      constructor(client: Client) {
        clients[place] = client
      }
    }
    return Feature
  }

  @Module({
    imports: [
      feature(0, QuorlockModule.forRoot({ nodes: [...nodes], ttlMs: 5_000 })),
      feature(1, QuorlockModule.forRootAsync({ useFactory: () => ({ ttlMs: 5_000, nodes }) })),
      feature(2, QuorlockModule.forRoot({ nodes, ttlMs: 6_000, isGlobal: false })),
    ],
  })
  class App {}

  const app = await NestFactory.createApplicationContext(App, { logger: false })
  const [first, second, third] = clients
  assert.ok(first)
  assert.equal(first, second)
  assert.notEqual(first, third)
  await app.close()
  await assert.rejects(async () => third?.health(), { code: 'QUORLOCK_CLOSED' })
})

test('the modules of a test lock on one node, and its applications too if they share the module', async () => {
  const shared = QuorlockTestingModule.forRoot()

  @Module({ imports: [QuorlockTestingModule.forRoot()] })
  class Feature {
    constructor(readonly client: Client) {}
  }

  @Module({ imports: [shared, Feature] })
  class App {
    constructor(readonly client: Client) {}
  }

  const open = (): Promise<INestApplicationContext> =>
    NestFactory.createApplicationContext(App, { logger: false })
  const apps = [await open(), await open()]
  const clients = apps.flatMap((app) => [app.get(App).client, app.get(Feature).client])
  const guard = await clients[0]?.mutex('a').acquire()
  for (const client of clients) assert.equal(await client.mutex('a').tryAcquire(), null)
  assert.ok(guard?.isHeld)
  await Promise.all(apps.map((app) => app.close()))
})

test('a wrong shutdownMs is refused when the application starts', async () => {
  for (const shutdownMs of ['5000', -1, NaN]) {
    const locks = QuorlockModule.forRoot({ nodes: memory(), shutdownMs: shutdownMs as number })

    @Module({ imports: [locks] })
    class App {}

    const options = { logger: false, abortOnError: false } as const
    await assert.rejects(NestFactory.createApplicationContext(App, options), /shutdownMs/)
  }
})

for (const wrapper of ['using', 'once']) {
  test(`background work in ${wrapper} keeps its lock during a shutdown`, async (t) => {
    const nodes = memory()

    @Module({ imports: [QuorlockModule.forRoot({ nodes, shutdownMs: 100, ttlMs: 120_000 })] })
    class App {}

    const app = await NestFactory.createApplicationContext(App, { logger: false })
    const [client, rival] = [app.get(Client), new Client(nodes)]
    t.after(() => rival.close())
    const forgotten = await client.mutex('forgotten').acquire()
    let finish: (() => void) | undefined
    const work = (): Promise<void> => new Promise((resolve) => (finish = resolve))
    const running =
      wrapper === 'using' ? client.mutex('a').using(work) : client.once('a', 60_000).run(work)
    await waitUntil('the work has started', () => finish !== undefined)
    await app.close()
    assert.equal(await rival.mutex('a').tryAcquire(), null)
    finish?.()
    if (wrapper === 'using') await assert.rejects(running, { code: 'QUORLOCK_LEASE_LOST' })
    else assert.deepEqual([await running, await rival.once('a', 60_000).isDone()], [true, true])
    await rival.mutex('a').acquire()
    await rival.mutex(forgotten.resource).acquire()
  })
}
