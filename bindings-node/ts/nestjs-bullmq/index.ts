/**
 * Locks that go with BullMQ jobs, for NestJS.
 *
 * @packageDocumentation
 */
import 'reflect-metadata'

import { WorkerHost } from '@nestjs/bullmq'
import { Optional, type OnModuleDestroy } from '@nestjs/common'
import type { Job, Worker } from 'bullmq'

import { checkClient } from '../bullmq/arguments.js'
import {
  lockedProcessor,
  type LockedProcessor,
  type LockedProcessorOptions,
  type LockedWork,
  type UnlockedProcessorOptions,
} from '../bullmq/processor.js'
import type { Locked } from '../bullmq/locked-data.js'
import type { Client } from '../client.js'
import { rejectGeneratorFunction } from '../deferred-results.js'
import { ConfigError } from '../errors.js'
import type { Guard } from '../guard.js'
import { clientBeside } from '../nestjs/application.js'
import { Holder } from '../nestjs/current-guard.js'
import { shutdownOf } from '../nestjs/running.js'
import { InjectQuorlock } from '../nestjs/tokens.js'
import { lockOverrides, underProcessor, unwrapped } from './overrides.js'

/** Where Nest puts the client of a host whose constructor has none. */
const INJECTED = Symbol('quorlock.host')

/**
 * A `@Processor()` whose jobs come with their lock: it is taken over, renewed, and given back around
 * {@link work}, as {@link lockedProcessor} describes. `currentGuard()` works in all that it calls.
 *
 * ```ts
 * @Processor('payments')
 * export class PaymentsProcessor extends LockedWorkerHost<Order, Receipt> {
 *   constructor(private readonly bank: Bank, private readonly store: Store) {
 *     super()
 *   }
 *
 *   async work(job: Job<Locked<Order>>, guard: Guard, signal: AbortSignal): Promise<Receipt> {
 *     // The job may come again after a worker died here: the key keeps the bank from being paid twice.
 *     const receipt = await this.bank.charge(job.data, { idempotencyKey: job.data.id, signal })
 *     await this.store.write(job.data, receipt, guard.fencingToken)
 *     return receipt
 *   }
 * }
 * ```
 *
 * An override of `process` should call `super.process()`. If it calls `this.work()` instead, that call acquires the lock.
 * If it completes a job that needs a lock without calling either, the process emits `QUORLOCK_LOCK_BYPASSED`.
 *
 * When the application shuts down, jobs that run are waited for before the client closes.
 */
export abstract class LockedWorkerHost<T extends object, R>
  extends WorkerHost
  implements OnModuleDestroy
{
  readonly #client: Client | undefined
  readonly #options: LockedProcessorOptions | UnlockedProcessorOptions | undefined
  #process: LockedProcessor<T, R> | undefined

  /**
   * @param client the one without a name by default, which Nest injects
   * @param options with `whenUnlocked: 'run'`, {@link work} gets `null` as the guard of a job without a lock
   */
  constructor(client?: Client, options?: LockedProcessorOptions | UnlockedProcessorOptions) {
    super()
    if (client !== undefined) checkClient(client)
    this.#client = client
    this.#options = options
    this.#lockOverrides()
    // Class fields are defined after this constructor returns, and before Nest injects properties.
    let injected: unknown
    Object.defineProperty(this, INJECTED, {
      get: () => injected,
      set: (value: unknown) => {
        injected = value
        this.#lockOverrides()
      },
    })
    // Nest injects nothing into the result of a factory.
    queueMicrotask(() => {
      this.#lockOverrides()
    })
  }

  /** Does the work of one job while its lock is held. */
  protected abstract work(job: Job<Locked<T>, R>, guard: Guard, signal: AbortSignal): Promise<R>

  /** Called by BullMQ. */
  override async process(
    job: Job<Locked<T>, R>,
    token?: string,
    signal?: AbortSignal,
  ): Promise<R | undefined> {
    return underProcessor(() => this.#processor()(job, token, signal))
  }

  /** Has an application that lacks the client fail to start, and not each of its jobs. @internal */
  onModuleInit(): void {
    this.#processor()
  }

  /** Takes no more jobs, and waits for those that run: for `shutdownMs` at most, then they lose their locks. */
  async onModuleDestroy(): Promise<void> {
    await this.#worker()?.close()
  }

  #lockOverrides(): void {
    const isOptional = this.#options?.whenUnlocked === 'run'
    lockOverrides(this, LockedWorkerHost.prototype.process, isOptional)
  }

  #processor(): LockedProcessor<T, R> {
    return (this.#process ??= this.#made())
  }

  #made(): LockedProcessor<T, R> {
    const injected = Reflect.get(this, INJECTED) as Client | undefined
    const client = this.#client ?? injected ?? clientBeside(this, undefined)
    if (client === undefined) {
      throw wrong(
        this,
        'has no lock client: import QuorlockModule.forRoot(), or call super(client)',
      )
    }
    if (this.#client === undefined && injected !== undefined && lacksTypes(this.constructor)) {
      throw wrong(
        this,
        'has a constructor that Nest injects nothing into: set "emitDecoratorMetadata": true in tsconfig.json ' +
          '(esbuild cannot do that), or name each argument with @Inject()',
      )
    }
    if (typeof this.work !== 'function') {
      throw wrong(this, 'has no work() method: move the body of process() into work()', 'work')
    }
    rejectGeneratorFunction('work', unwrapped(this.work))
    const work: LockedWork<T, R> = (job, guard, signal) => {
      const run = (): Promise<R> => this.work(job, guard, signal)
      // Without a lock, where the options have such jobs run.
      if ((guard as Guard | null) === null) return shutdownOf(client).run(null, run)
      const holder = new Holder(guard)
      return shutdownOf(client).run(guard.resource, () => holder.within(holder.marked(run)))
    }
    return lockedProcessor(client, work, this.#options as LockedProcessorOptions)
  }

  /** BullMQ's worker; there is none where it was never started, as in tests. */
  #worker(): Worker | undefined {
    try {
      return this.worker
    } catch {
      return undefined
    }
  }
}

Optional()(LockedWorkerHost.prototype, INJECTED)
InjectQuorlock()(LockedWorkerHost.prototype, INJECTED)

/** True where a constructor has arguments, and nothing tells Nest what they are. */
function lacksTypes(type: object): boolean {
  const keys = ['design:paramtypes', 'self:paramtypes']
  return (
    (type as { length: number }).length > 0 && !keys.some((key) => Reflect.hasMetadata(key, type))
  )
}

function wrong(host: object, why: string, field = 'client'): ConfigError {
  return new ConfigError(`${host.constructor.name} ${why}`, { field })
}
