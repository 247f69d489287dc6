/** Tests applications whose providers are proxies, as with the `instrument` option that `nest new` sets. */
import 'reflect-metadata'

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import {
  Injectable,
  Module,
  type INestApplicationContext,
  type ModuleMetadata,
} from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { MeterProvider } from '@opentelemetry/sdk-metrics'
import { Registry } from 'prom-client'
import { Client, type Election } from 'quorlock'
import { addLocked, giveBackRemoved } from 'quorlock/bullmq'
import { currentGuard, Locked, provideElection, QuorlockModule, Scheduled } from 'quorlock/nestjs'
import { LockedWorkerHost } from 'quorlock/nestjs-bullmq'
import { instrument as trace } from 'quorlock/opentelemetry'
import { instrument as measure } from 'quorlock/prometheus'

import { gc, later, memory, waitUntil } from './nodes.js'

type Wrap = <T extends object>(provider: T) => T

/** Calls methods on the original object, as `@nestjs/observe` does outside a trace. */
const binding: Wrap = (provider) =>
  new Proxy(provider, {
    get(target, name) {
      const value: unknown = Reflect.get(target, name)
      return typeof value === 'function' && name !== 'constructor'
        ? (value.bind(target) as unknown)
        : value
    },
  })

/** Calls methods and getters on the proxy, which has no access to private fields. */
const transparent: Wrap = (provider) => new Proxy(provider, {})

async function start(
  t: TestContext,
  wrap: Wrap,
  metadata: ModuleMetadata,
): Promise<INestApplicationContext> {
  @Module({ imports: [QuorlockModule.forRoot({ nodes: memory() })], ...metadata })
  class App {}

  const isWrapped = (value: unknown): value is object =>
    typeof value === 'object' && value !== null && !(value instanceof Map)
  const instanceDecorator = (value: unknown): unknown => (isWrapped(value) ? wrap(value) : value)
  const options = { logger: false as const, abortOnError: false, instrument: { instanceDecorator } }
  const app = await NestFactory.createApplicationContext(App, options)
  t.after(() => app.close())
  return app
}

@Injectable()
class Billing {
  hasStarted = false

  @Scheduled({ key: 'billing', windowMs: 60_000 })
  async bill(): Promise<boolean> {
    this.hasStarted = true
    await later(100)
    return currentGuard().isHeld
  }
}

@Injectable()
class Orders {
  @Locked({ key: 'order', waitMs: 500 })
  async outer(): Promise<void> {
    await this.inner()
  }

  @Locked({ key: 'order', waitMs: 500 })
  inner(): Promise<string> {
    return Promise.resolve(currentGuard().resource)
  }
}

class Host extends LockedWorkerHost<object, string> {
  constructor() {
    super(undefined, { key: () => 'job' })
  }

  protected work(): Promise<string> {
    return Promise.resolve(currentGuard().resource)
  }
}

for (const [kind, wrap] of Object.entries({ binding, transparent })) {
  test(`with ${kind} proxies, a shutdown waits for a running method`, async (t) => {
    const app = await start(t, wrap, { providers: [Billing] })
    const billing = app.get(Billing)
    const isHeld = billing.bill()
    await waitUntil('the method runs', () => billing.hasStarted)
    assert.deepEqual(await Promise.all([isHeld, app.close()]), [true, undefined])
  })

  test(`with ${kind} proxies, a nested call detects its deadlock`, async (t) => {
    const app = await start(t, wrap, { providers: [Orders] })
    await assert.rejects(app.get(Orders).outer(), /would deadlock/)
  })

  test(`with ${kind} proxies, objects from a factory find their client`, async (t) => {
    const providers = [Orders, Host].map((type) => ({
      provide: type,
      useFactory: () => new type(),
    }))
    const app = await start(t, wrap, { providers })
    assert.equal(await app.get(Orders).inner(), 'order')
    assert.equal(await app.get(Host).process({ data: {} } as never), 'job')
  })

  test(`with ${kind} proxies, an alias of a provider is not a second schedule`, async (t) => {
    await start(t, wrap, { providers: [Billing, { provide: 'alias', useExisting: Billing }] })
  })

  test(`with ${kind} proxies, modules with equal options share a client`, async (t) => {
    const options = { nodes: ['memory://'], onEvent: () => undefined }
    const imports = [QuorlockModule.forRoot(options), QuorlockModule.forRoot(options)]
    const app = await start(t, wrap, { imports })
    const clients = app.get<Client>(Client, { each: true })
    await clients[0]?.mutex('shared').using(() => undefined)
    assert.deepEqual(new Set(clients.map((client) => client.stats().acquired)), new Set([1]))
  })

  test(`with ${kind} proxies, an election has a leader`, async (t) => {
    const provider = provideElection('scheduler')
    const app = await start(t, wrap, { providers: [provider, Orders] })
    const election = app.get<Election>(provider.provide)
    await waitUntil('the application leads', () => election.isLeader)
  })

  test(`with ${kind} proxies, metrics outlive the proxy and can be removed`, async (t) => {
    const client = new Client(memory())
    t.after(() => client.close())
    const registry = new Registry()
    measure(wrap(client), { registry })
    const meterProvider = new MeterProvider()
    trace(wrap(client), { meterProvider }).uninstrument()
    trace(wrap(client), { meterProvider })
    await later(0)
    gc()
    assert.match(await registry.metrics(), /^quorlock_nodes_configured 1$/m)
  })
}

test('a queue and its proxy share their published jobs', async (t) => {
  const client = new Client(memory())
  t.after(() => client.close())
  const queue = { add: () => Promise.resolve({ id: '1', opts: {} }), getJob: () => undefined }
  const on = t.mock.fn((_: string, listener: (event: object) => void) => listener)
  giveBackRemoved(binding(queue), { on } as never)
  await addLocked(queue as never, client.mutex('removed'), 'pay', {})
  on.mock.calls[0]?.result?.({ jobId: '1', prev: 'waiting' })
  await client.mutex('removed').using({ waitMs: 5_000 }, () => undefined)
})
