import type { Server } from 'node:http'
import { isDeepStrictEqual } from 'node:util'

import {
  Inject,
  Injectable,
  Logger,
  Module,
  type OnApplicationShutdown,
  type OnModuleDestroy,
} from '@nestjs/common'
import { HttpAdapterHost, ModulesContainer } from '@nestjs/core'

import { Client } from '../client.js'
import { logWarnings } from '../warnings.js'
import { DefaultFilter } from './exception-filter.js'
import type { QuorlockOptions } from './options.js'
import { OverrideCheck } from './overrides.js'
import { SHUTDOWN_MS, shutdownOf } from './running.js'

/** How often idle connections are closed once the time of a shutdown is up. */
const DISCONNECT_MS = 20

/** A client that a module asked for. */
interface Made {
  readonly name: string | undefined
  readonly options: QuorlockOptions
  readonly isGlobal: boolean
  readonly client: Client
}

/** Where a module for tests leaves the options of its client, for the clients of this name in the whole application. */
export function testToken(name: string | undefined): string {
  return name === undefined ? 'quorlock-test-options' : `quorlock-test-options:${name}`
}

/** The clients of one application, and how they end with it. */
@Injectable()
export class Clients {
  readonly #modules: ModulesContainer
  readonly #web: HttpAdapterHost
  readonly #made: Made[] = []
  #first: End | undefined
  #isOver = false

  constructor(
    @Inject(ModulesContainer) modules: ModulesContainer,
    @Inject(HttpAdapterHost) web: HttpAdapterHost,
  ) {
    this.#modules = modules
    this.#web = web
    applications.add(new WeakRef(this))
  }

  /** The client of these options; modules that ask for the same have one together. */
  of(name: string | undefined, asked: QuorlockOptions, isGlobal: boolean): Client {
    // In a test the application's own modules lock where the test does, and on no server.
    const test = this.testOptions(name)
    const options = test === undefined || asked.nodes === test.nodes ? asked : test
    const same = this.#made.filter((made) => made.name === name)
    const known = same.find((made) => isDeepStrictEqual(made.options, options))
    if (known !== undefined) return known.client
    const other = same.find((made) => made.isGlobal)
    if (isGlobal && other !== undefined && test === undefined)
      warnOfTwo(name, other.options, options)
    const { nodes, shutdownMs = SHUTDOWN_MS, ...rest } = options
    const client = new Client(nodes, rest)
    logWarnings(client, (message) => {
      new Logger('QuorlockModule').warn(message)
    })
    const shutdown = shutdownOf(client)
    shutdown.limitMs = shutdownMs
    shutdown.onExpired = () => {
      this.#disconnect()
    }
    this.#made.push({ name, options, isGlobal, client })
    return client
  }

  /** What the clients of this name are made of in a test: the options of the module for tests that comes first. */
  testOptions(name: string | undefined): QuorlockOptions | undefined {
    const token = testToken(name)
    for (const { providers } of this.#modules.values()) {
      const provider = providers.get(token)
      if (provider !== undefined) return provider.instance as QuorlockOptions
    }
    return undefined
  }

  /** The client of this name, where there is one only. */
  named(name: string | undefined): Client | undefined {
    const made = this.#made.filter((one) => one.name === name)
    return made.length === 1 ? made[0]?.client : undefined
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /** True where `instance` is a provider of this application, however it was made. */
  provides(instance: unknown): boolean {
    for (const each of this.#providers()) if (each === instance) return true
    return false
  }

  /** The application begins to end. */
  begin(): void {
    // BullMQ's workers end late. What they took until then would find its lock client closed if a request needs
    // all the time that there is.
    for (const instance of this.#providers())
      workerOf(instance)
        ?.close()
        .catch(() => undefined)
    for (const { client } of this.#made) shutdownOf(client).begin()
  }

  /** One end of the order of modules has ended: the clients close with the other one. */
  async end(end: End): Promise<void> {
    this.#first ??= end
    if (this.#first === end) return
    this.#isOver = true
    await Promise.all(this.#made.map(({ client }) => shutdownOf(client).end()))
  }

  /** Puts the module `type` at an end of the order in which Nest calls hooks. */
  place(type: unknown, distance: number): void {
    for (const module of this.#modules.values()) {
      if (module.metatype === type) module.distance = distance
    }
  }

  /**
   * Nest waits until the last connection is closed, and a browser keeps one for seconds behind a request that was
   * answered late.
   */
  #disconnect(): void {
    // There is none where the application serves no requests.
    const { httpAdapter } = this.#web as Partial<HttpAdapterHost>
    const server = httpAdapter?.getHttpServer() as Partial<Server> | undefined
    const timer = setInterval(() => {
      if (this.#isOver) clearInterval(timer)
      else server?.closeIdleConnections?.()
    }, DISCONNECT_MS)
    timer.unref()
  }

  *#providers(): Iterable<unknown> {
    for (const module of this.#modules.values()) {
      for (const { instance } of module.providers.values()) yield instance
    }
  }
}

/** Two clients that every module can see: Nest gives a module one or the other, by the order of imports. */
function warnOfTwo(name: string | undefined, one: QuorlockOptions, other: QuorlockOptions): void {
  const keys = new Set([...Object.keys(one), ...Object.keys(other)]) as Set<keyof QuorlockOptions>
  // Their names only: nodes have passwords.
  const differing = [...keys].filter((key) => !isDeepStrictEqual(one[key], other[key]))
  const clients = name === undefined ? 'clients without a name' : `clients named '${name}'`
  new Logger('QuorlockModule').warn(
    `there are two ${clients}, as forRoot() was called with different ${differing.join(', ')}: a module that imports ` +
      'neither gets one or the other, and they may not see the locks of each other. Call it once, or give the second ' +
      'client a name of its own, as in forRoot({ name: "reports", … }), or isGlobal: false where it is for one module',
  )
}

/** One for each application; what is collected was never closed, as in a test. */
const applications = new Set<WeakRef<Clients>>()

function* running(): Iterable<Clients> {
  for (const reference of applications) {
    const clients = reference.deref()
    if (clients === undefined || clients.isOver) applications.delete(reference)
    else yield clients
  }
}

/** The client `name` of the application that provides `instance`, although Nest did not make it. */
export function clientBeside(instance: unknown, name: string | undefined): Client | undefined {
  for (const clients of running()) if (clients.provides(instance)) return clients.named(name)
  return undefined
}

/** BullMQ's worker behind a `@Processor()`, also where that is made anew for each job. */
function workerOf(instance: unknown): { close(): Promise<void> } | undefined {
  let type: unknown = instance
  while (typeof type === 'object' && type !== null) {
    type = Object.getPrototypeOf(type)
    // By its name: @nestjs/bullmq need not be installed.
    if ((type as { constructor?: { name: string } } | null)?.constructor?.name !== 'WorkerHost') {
      continue
    }
    try {
      return (instance as { worker: { close(): Promise<void> } }).worker
    } catch {
      return undefined // It was never started.
    }
  }
  return undefined
}

@Module({ providers: [Clients, DefaultFilter, OverrideCheck], exports: [Clients] })
class ClientsModule {}

/**
 * One end of the order in which Nest goes through the modules of an application. Which of them comes first is not
 * the same in all versions; with one at each end, the first to hear of a shutdown starts its clock, and the last
 * closes the clients, behind whatever uses them.
 */
abstract class End implements OnModuleDestroy, OnApplicationShutdown {
  readonly #clients: Clients

  constructor(clients: Clients, distance: number) {
    this.#clients = clients
    clients.place(new.target, distance)
  }

  onModuleDestroy(): void {
    this.#clients.begin()
  }

  onApplicationShutdown(): Promise<void> {
    return this.#clients.end(this)
  }
}

@Module({ imports: [ClientsModule] })
class NearEnd extends End {
  constructor(@Inject(Clients) clients: Clients) {
    super(clients, -Infinity)
  }
}

@Module({ imports: [ClientsModule] })
class FarEnd extends End {
  constructor(@Inject(Clients) clients: Clients) {
    super(clients, Infinity)
  }
}

/** What a module with a client imports. */
export const APPLICATION = [ClientsModule, NearEnd, FarEnd]
