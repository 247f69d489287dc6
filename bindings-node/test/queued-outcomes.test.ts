/** The outcomes of BullMQ and NestJS jobs after a lost lock or a shutdown, beyond those in tests/vectors/jobs.json. */
import 'reflect-metadata'

import assert from 'node:assert/strict'
import { after, before, test, type TestContext } from 'node:test'

import type { Provider } from '@nestjs/common'
import { Test, type TestingModule } from '@nestjs/testing'
import { DelayedError, Queue, Worker, type Job } from 'bullmq'
import { Client, LeaseLostError, type Guard } from 'quorlock'
import { addLocked, lockedProcessor, type Locked as LockedData } from 'quorlock/bullmq'
import { currentGuard, Locked, QuorlockModule } from 'quorlock/nestjs'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { later, memory } from './nodes.js'

type Data = LockedData<object>

let broker: Server
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
})

after(() => broker.stop())

class Bench {
  readonly nodes = memory()
  readonly client = new Client(this.nodes)
  /** A second client, which stays open. */
  readonly other = new Client(this.nodes)
  readonly rate = this.client.rate('provider', 100, { perMs: 1_000 })
  readonly queue: Queue<Data>
  readonly #worker: Worker<Data, string>

  constructor(t: TestContext) {
    const connection = { host: '127.0.0.1', port: broker.port }
    this.queue = new Queue<Data>(`outcomes-${++last}`, { connection })
    this.#worker = new Worker<Data, string>(this.queue.name, undefined, { connection })
    t.mock.method(process, 'emitWarning', () => undefined)
    t.after(async () => {
      await Promise.all([this.queue.waitUntilReady(), this.#worker.waitUntilReady()])
      await Promise.all(
        [this.client, this.other, this.queue, this.#worker].map((one) => one.close()),
      )
    })
  }

  /** Publishes and delivers a job with the run-once lock `name`. */
  async locked(name = 'job'): Promise<Job<Data, string>> {
    await addLocked(this.queue, this.other.once(name, 60_000), 'pay', {})
    return this.#worker.getNextJob('token')
  }

  /** Publishes and delivers a job with `queue.add()`. */
  async plain(data: object = {}): Promise<Job<Data, string>> {
    await this.queue.add('pay', data as Data)
    return this.#worker.getNextJob('token')
  }

  isDone(name = 'job'): Promise<boolean> {
    return this.other.once(name, 60_000).isDone()
  }

  async app(providers: Provider[] = []): Promise<TestingModule> {
    const imports = [QuorlockModule.forRoot({ nodes: this.nodes })]
    return (await Test.createTestingModule({ imports, providers }).compile()).init()
  }
}

const succeed = (): Promise<string> => Promise.resolve('paid')

test('deliveries that a closed client rejects do not fail a running job', async (t) => {
  const bench = new Bench(t)
  const { client, rate } = bench
  const [started, finish] = [Promise.withResolvers(), Promise.withResolvers<string>()]
  const running = lockedProcessor(client, () => {
    started.resolve(null)
    return finish.promise
  })(await bench.locked())
  await started.promise
  await client.close(0)
  for (const options of [{ key: () => 'account' }, { rate }])
    await assert.rejects(
      lockedProcessor(client, succeed, options)(await bench.plain()),
      DelayedError,
    )
  finish.resolve('paid')
  assert.deepEqual([await running, await bench.isDone()], ['paid', true])
})

test('close() waits for a job that has only a rate, even if that job has called it', async (t) => {
  const bench = new Bench(t)
  const { client, rate } = bench
  let closing: Promise<boolean> | undefined
  const work = async (): Promise<string> => {
    closing = client.close(60_000)
    await later(100)
    await client.once('receipt', 60_000).run(succeed)
    return client.mutex('account').using(succeed)
  }
  assert.equal(await lockedProcessor(client, work, { rate })(await bench.plain()), 'paid')
  assert.equal(await closing, true)
})

test('a job that has only a rate is requeued if it outlasts close()', async (t) => {
  const bench = new Bench(t)
  const { client, rate } = bench
  const work = (): Promise<string> =>
    client.close(100).then(() => client.mutex('account').using(succeed))
  await assert.rejects(lockedProcessor(client, work, { rate })(await bench.plain()), DelayedError)
})

test('a NestJS shutdown waits for a job of a plain worker that has only a rate', async (t) => {
  const bench = new Bench(t)
  const app = await bench.app()
  const client = app.get(Client)
  let closing: Promise<void> | undefined
  const work = async (): Promise<string> => {
    closing = app.close()
    // Closing the client would give the job only 500 ms.
    await later(1_000)
    return client.mutex('account').using(succeed)
  }
  const rate = client.rate('provider', 100, { perMs: 1_000 })
  assert.equal(await lockedProcessor(client, work, { rate })(await bench.plain()), 'paid')
  await closing
})

test('a rate does not let a job run whose ticket was copied within its queue', async (t) => {
  const [bench, receipts] = [new Bench(t), new Bench(t)]
  const processor = lockedProcessor(bench.client, succeed, { rate: bench.rate })
  const job = await bench.locked()
  await processor(job)
  await assert.rejects(processor(await bench.plain(job.data)), /copied from another job/)
  assert.equal(await processor(await receipts.plain(job.data)), 'paid')

  // This ticket names no owner, so only its second use reveals the copy.
  const detached = await (await bench.other.mutex('a').acquire()).detach()
  const data = { quorlock: { resource: 'a', ticket: detached.encode() } }
  await processor(await bench.plain(data))
  await assert.rejects(processor(await bench.plain(data)), /copied from another job/)
})

test('LockedWorkerHost applies the rule to the parameters of work() and to currentGuard()', async (t) => {
  const bench = new Bench(t)
  const lose = (job: Job<Data>): Promise<number> =>
    bench.client.simulateLoss(job.data.quorlock.resource)
  class Unaware extends LockedWorkerHost<object, unknown> {
    protected override work(job: Job<Data>): Promise<unknown> {
      currentGuard().check()
      return lose(job)
    }
  }
  class Overriding extends Unaware {
    override process(job: Job<Data>): Promise<unknown> {
      return this.work(job)
    }
  }
  class WithSignal extends LockedWorkerHost<object, unknown> {
    protected override work(job: Job<Data>, _: Guard, _signal: AbortSignal): Promise<unknown> {
      return lose(job)
    }
  }
  class WithToken extends Unaware {
    protected override work(job: Job<Data>): Promise<unknown> {
      assert.ok(currentGuard().fencingToken)
      return lose(job)
    }
  }
  for (const Host of [Unaware, Overriding, WithSignal, WithToken]) {
    const running = new Host(bench.client).process(await bench.locked(Host.name))
    const isDone = Host === Unaware || Host === Overriding
    await (isDone ? running : assert.rejects(running, LeaseLostError))
    assert.equal(await bench.isDone(Host.name), isDone, Host.name)
  }
})

test("LockedWorkerHost accepts a key with whenUnlocked: 'fail'", async (t) => {
  const bench = new Bench(t)
  class Host extends LockedWorkerHost<object, string> {
    protected override work = succeed
  }
  const host = new Host(bench.client, { key: () => 'account', whenUnlocked: 'fail' })
  await assert.rejects(host.process(await bench.plain()), /quorlock: is missing/)
  assert.equal(await host.process(await bench.locked()), 'paid')
})

test('a @Locked() job fails after a loss only if it could have seen the loss', async (t) => {
  const bench = new Bench(t)
  class Base {
    @Locked('a')
    async process(job: Job<object>, _token: string): Promise<string> {
      const guard = currentGuard()
      if ('watches' in job.data) assert.ok(guard.signal)
      await guard.client.simulateLoss('a')
      return 'paid'
    }
  }
  class Derived extends Base {
    @Locked('a')
    override async process(job: Job<object>, token: string): Promise<string> {
      return await super.process(job, token)
    }
  }
  const app = await bench.app([Base, Derived])
  t.after(() => app.close())
  for (const host of [app.get(Base), app.get(Derived)]) {
    assert.equal(await host.process(await bench.plain(), 'token'), 'paid')
    await assert.rejects(
      host.process(await bench.plain({ watches: true }), 'token'),
      LeaseLostError,
    )
  }
})
