// Runs the situations of tests/vectors/jobs.json on BullMQ. The file's header defines the steps.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { after, before, test, type TestContext } from 'node:test'

import { DelayedError, FlowProducer, Queue, Worker, type Job } from 'bullmq'
import { Redis } from 'ioredis'
import {
  Client,
  ClientClosedError,
  LockContendedError,
  QuorumUnavailableError,
  Ticket,
  type Guard,
  type Once,
  type Rate,
} from 'quorlock'
import {
  addLocked,
  lockedProcessor,
  type Locked,
  type LockedProcessorOptions,
} from 'quorlock/bullmq'
import { startServers, type Server } from 'quorlock-test-servers'

import { hasBullmq } from './bullmq-version.js'
import { ROOT } from './markdown.js'
import { memory, waitUntil } from './nodes.js'

interface Step {
  readonly then?: string
  readonly broker?: 'down' | 'rejects requeue'
  readonly follow_up?: boolean
  readonly attempts?: number
  readonly ticket_ttl_ms?: number
  readonly ticket_ttl_max_ms?: number
  readonly lock?: string
  readonly uses?: string
  readonly name?: string
  readonly rate?: 'overtaken' | 'loses lock' | 'down' | 'down at count' | 'missing'
  readonly group?: string
}

interface Row {
  readonly case: string
  readonly queues?: readonly string[]
  readonly worker?: {
    readonly key?: string
    readonly key_is_once?: boolean
    readonly expired?: 'fail'
    readonly unlocked?: 'run' | 'fail'
    readonly key_prefix?: string
    readonly busy_ms?: number
    readonly limit?: number
    readonly rate_ms?: number
  }
  readonly steps: readonly Step[]
}

type Data = Locked<object>
type RateRequest = (job: string, group: string, counts: boolean) => Promise<number>

const { rows } = JSON.parse(readFileSync(join(ROOT, 'tests/vectors/jobs.json'), 'utf8')) as {
  rows: Row[]
}
const EXPIRE = readFileSync(join(ROOT, 'tests/vectors/jobs-expire.lua'), 'utf8')
const LOCK = 'payment'
const RETENTION_MS = 3_600_000
const WARNINGS: Record<string, string> = {
  QUORLOCK_TICKET_EXPIRED: 'expired',
  QUORLOCK_LOCK_UNKNOWN: 'prefix',
}
const BROKER_DOWN = new Error('the broker is down')
const DECLINED = new Error('declined')

let broker: Server
let redis: Redis
let last = 0

before(async () => {
  ;[broker] = await startServers(1)
  redis = new Redis({ host: '127.0.0.1', port: broker.port })
})

after(async () => {
  redis.disconnect()
  await broker.stop()
})

/** Plays the steps of one row. Each public method is named after a step. */
class Player {
  readonly #nodes: string[]
  readonly #connection = { host: '127.0.0.1', port: broker.port }
  readonly #queue = new Queue<Data>(`table-${++last}`, { connection: this.#connection })
  readonly #worker = new Worker<Data>(this.#queue.name, undefined, { connection: this.#connection })
  readonly #receipts = new Queue(`${this.#queue.name}-receipts`, { connection: this.#connection })
  readonly #other: Client
  readonly #guards = new Map<string, Guard>()
  readonly #warnings: string[] = []
  readonly #t: TestContext
  #settings: NonNullable<Row['worker']>
  #client!: Client
  /** The job that was published or delivered last. */
  #job: Job<Data> | undefined
  /** The keys of both queues before the last delivery. */
  #before: [key: string, value: Buffer][] = []
  /** The time that `expire` has skipped. */
  #skippedMs = 0
  #rateName = 'api'

  constructor(t: TestContext, nodes: string[], settings: Row['worker'] = {}) {
    this.#nodes = nodes
    this.#other = new Client(nodes)
    this.#t = t
    this.#settings = settings
    this.open()
    t.mock.method(process, 'emitWarning', (_: string, { code }: { code: string }) => {
      if (code in WARNINGS) this.#warnings.push(WARNINGS[code] ?? '')
    })
    t.after(() =>
      Promise.all(
        [this.#worker, this.#queue, this.#receipts, this.#other, this.#client].map((each) =>
          each.close(),
        ),
      ),
    )
  }

  async publish(kind: string, step: Step): Promise<void> {
    const { ticket_ttl_ms: ttlMs, ticket_ttl_max_ms: ticketTtlMaxMs, broker, then } = step
    const receipt = step.follow_up === true ? await this.#waitingReceipt() : undefined
    const job = {
      attempts: step.attempts ?? 1,
      backoff: 60_000,
      ...(receipt && { parent: receipt.parent }),
    }
    const client = new Client(this.#nodes, { ticketTtlMaxMs })
    this.#t.after(() => client.close())
    const { name = LOCK } = step
    const lock = kind === 'once' ? client.once(name, RETENTION_MS) : client.mutex(name)
    const acquire = { ttlMs: Math.min(ttlMs ?? Infinity, 10_000) }
    if (broker === 'down')
      this.#t.mock.method(this.#queue, 'add', () => Promise.reject(BROKER_DOWN), { times: 1 })
    try {
      const added = await (kind === 'none'
        ? this.#queue.add('pay', {} as Data, job)
        : addLocked(this.#queue, lock, 'pay', {}, { job, ttlMs, acquire }))
      this.#job = added ?? this.#job
      await receipt?.placeholder.remove()
      assert.equal(added === null ? 'duplicate' : 'queued', then)
    } catch (error) {
      if (error !== BROKER_DOWN || then !== 'error') throw error
    }
  }

  async deliver(action: string, step: Step): Promise<void> {
    const seen: Record<string, unknown> = { runs: false }
    const work = async (job: Job<Data>, guard: Guard | null): Promise<unknown> => {
      Object.assign(seen, { runs: true, holds: await this.#held(), adopted: guard?.isAdopted })
      if (step.broker === 'down') job.updateData = () => Promise.reject(BROKER_DOWN)
      if (action === 'fail') throw DECLINED
      if (action === 'return_failed_work')
        return new PassThrough().on('error', () => undefined).destroy(DECLINED)
      if (action === 'keep_failed_work') guard?.keepUntil(Promise.reject(DECLINED))
      if (step.uses === 'token') assert.ok(guard?.fencingToken)
      if (step.uses === 'remaining') assert.ok(guard?.remainingMs)
      if (step.uses === 'subscription') assert.ok(guard?.signal)
      if (step.uses === 'early_check') guard?.check()
      if (action.startsWith('lose')) await this.#client.simulateLoss(step.lock ?? LOCK)
      if (action.startsWith('close')) await this.#client.close(0)
      if (step.uses === 'is_held') assert.equal(guard?.isHeld, false)
      if (step.uses === 'closed_client')
        await assert.rejects(this.#client.mutex('receipt').acquire(), ClientClosedError)
      if (action === 'begin_closing') {
        await this.#beginClosing()
        await this.#client.mutex('receipt').using(() => undefined)
      }
      if (action === 'fence') seen.fenced = await fence(guard)
      if (!action.endsWith('_and_return')) guard?.check()
      return null
    }
    await this.#queue.promoteJobs()
    await this.#dump()
    const job = (this.#job = await this.#worker.getNextJob('token'))
    job.timestamp -= this.#skippedMs
    if (step.broker === 'rejects requeue')
      this.#t.mock.method(job, 'moveToDelayed', () => Promise.reject(BROKER_DOWN), { times: 1 })
    const processor = lockedProcessor(this.#client, work, {
      ...this.#options(),
      ...(this.#settings.rate_ms !== undefined && { rate: () => this.#watchedRate(step) }),
    })
    try {
      await processor(job)
      await job.moveToCompleted(null, 'token', false)
      seen.then = seen.runs === true ? 'completed' : 'skipped'
    } catch (error) {
      if (error instanceof assert.AssertionError) throw error
      if (error instanceof DelayedError) {
        seen.then = 'requeued'
      } else {
        await job.moveToFailed(error as Error, 'token', false)
        seen.then = (await job.isFailed()) ? 'failed' : 'retried'
      }
    }
    for (const name of ['then', 'runs', 'holds', 'adopted', 'fenced'])
      if (name in step) assert.deepEqual(seen[name], Reflect.get(step, name), name)
  }

  async redeliver(action: string, step: Step): Promise<void> {
    const state = await this.#job?.getState()
    if (state === 'completed' || state === 'failed') await this.#job?.retry(state)
    await this.deliver(action, step)
  }

  async die(): Promise<void> {
    await this.#queue.promoteJobs()
    const job = await this.#worker.getNextJob('token')
    const moveToDelayed = job.moveToDelayed.bind(job)
    job.moveToDelayed = async (...args) => {
      await this.#dump()
      return moveToDelayed(...args)
    }
    const processor = lockedProcessor(this.#client, () => assert.fail(), this.#options())
    await assert.rejects(processor(job), DelayedError)
    await this.forget()
    // This is what the check for stalled jobs does. BullMQ 5.0 has no `moveToWait`.
    await (hasBullmq('6.0.0') ? job.moveToWait('token') : moveToDelayed(Date.now(), 'token'))
  }

  async forget(): Promise<void> {
    await redis.del(await this.#keys())
    for (const [key, value] of this.#before) await redis.restore(key, 0, value)
  }

  async forget_record(name: string): Promise<void> {
    assert.equal(await this.#other.once(name, RETENTION_MS).forget(), true)
  }

  async remove(): Promise<void> {
    const id = this.#job?.id ?? ''
    // In older versions, `queue.remove()` emits no event, so it does not release the lock.
    if (hasBullmq('5.61.2')) assert.equal(await this.#queue.remove(id), 1)
    else await ((await this.#queue.getJob(id)) ?? assert.fail()).remove()
    await waitUntil('the lock is released', async () => !(await this.#held()).includes(LOCK))
  }

  async follow_ups(count: number): Promise<void> {
    assert.equal(await this.#receipts.getWaitingCount(), count)
  }

  async take_start(isGranted: boolean): Promise<void> {
    const start = this.#rate(this.#other).acquire({ waitMs: 0 })
    await (isGranted ? start : assert.rejects(start, LockContendedError))
  }

  next_period(): void {
    this.#rateName += '+'
  }

  async pause_ms(durationMs: number): Promise<void> {
    assert.equal(await this.#rate(this.#other).pause(durationMs), true)
  }

  async waiting(count: number): Promise<void> {
    // A job leaves the line without waiting for a reply.
    await waitUntil(`${count} jobs wait`, async () => {
      const [line] = await redis.keys(`*${this.#rateName}*-line`)
      return (line === undefined ? 0 : await redis.zcard(line)) === count
    })
  }

  async hold(name: string): Promise<void> {
    this.#guards.set(name, await this.#other.mutex(name).acquire({ waitMs: 0 }))
  }

  async release(name: string): Promise<void> {
    await this.#guards.get(name)?.release()
  }

  async expire(name: string): Promise<void> {
    this.#skippedMs += Number(await redis.eval(EXPIRE, 1, name))
  }

  async vanish(): Promise<void> {
    const guard = await this.#other.adopt(this.#job?.data.quorlock.ticket ?? '')
    await guard[Symbol.asyncDispose]()
  }

  async #beginClosing(): Promise<void> {
    void this.#client.close(600_000)
    await waitUntil('the client is closing', () => Reflect.get(this.#client, 'isClosing') === true)
  }

  #running: Guard | null = null

  async close(when: string): Promise<void> {
    if (when === 'during a job') {
      this.#running = await this.#client.once('running', 60_000).begin()
      await this.#beginClosing()
      return
    }
    this.#running?.abandon()
    await this.#client.close()
  }

  open(): void {
    this.#client = new Client(this.#nodes, { keyPrefix: this.#settings.key_prefix })
  }

  configure(settings: Row['worker']): void {
    this.#settings = { ...this.#settings, ...settings }
  }

  ticket_ms(ttlMs: number): void {
    assert.equal(Ticket.decode(this.#job?.data.quorlock.ticket ?? '').ttlMs, ttlMs)
  }

  async locked(names: string[]): Promise<void> {
    assert.deepEqual(await this.#held(), names)
  }

  async delayed_ms([min, max]: [number, number]): Promise<void> {
    // BullMQ stores the due time in the upper bits of the score.
    const score = await redis.zscore(`bull:${this.#queue.name}:delayed`, this.#job?.id ?? '')
    const leftMs = Number(score) / 0x1000 - Date.now()
    assert.ok(min <= leftMs && leftMs <= max, `${leftMs} ms`)
  }

  async lasts_ms([min, max]: [number, number]): Promise<void> {
    const leftMs = (await this.#other.locks(LOCK)).locks[0]?.holders[0]?.remainingMs ?? NaN
    assert.ok(min <= leftMs && leftMs <= max, `${leftMs} ms`)
  }

  warnings(kinds: string[]): void {
    assert.deepEqual(this.#warnings, kinds)
  }

  /** Adds a parent job. Its only child is a placeholder, because a flow needs a child. */
  async #waitingReceipt(): Promise<{ parent: { id: string; queue: string }; placeholder: Job }> {
    const flows = new FlowProducer({ connection: this.#connection })
    this.#t.after(() => flows.close())
    const { job, children } = await flows.add({
      name: 'receipt',
      queueName: this.#receipts.name,
      children: [{ name: 'placeholder', queueName: 'placeholders' }],
    })
    const parent = { id: job.id ?? '', queue: job.queueQualifiedName }
    return { parent, placeholder: children?.[0]?.job ?? assert.fail() }
  }

  #rate(client: Client): Rate {
    return client.rate(this.#rateName, 1, { perMs: this.#settings.rate_ms ?? NaN })
  }

  /** Returns the worker's rate, which applies the step's `rate` and checks its `group`. */
  #watchedRate({ rate: event, group: expected }: Step): Rate {
    if (event === 'missing') return undefined as never
    const rate = this.#rate(this.#client)
    const request = (Reflect.get(rate, 'requestForJob') as RateRequest).bind(rate)
    const requestForJob: RateRequest = async (job, group, counts) => {
      // The priority comes first.
      if (expected !== undefined) assert.ok(group.endsWith(`:${expected}`), group)
      // Under the job's own ID, the start is granted without a wait.
      if (counts && event === 'overtaken') assert.equal(await request(job, group, true), 0)
      if (counts && event === 'loses lock') await this.#client.simulateLoss(LOCK)
      if (event === 'down' || (counts && event === 'down at count'))
        throw new QuorumUnavailableError('down')
      return request(job, group, counts)
    }
    return Object.assign(rate, { requestForJob })
  }

  #keys(): Promise<string[]> {
    return redis.keys(`bull:${this.#queue.name}[-:]*`)
  }

  async #dump(): Promise<void> {
    const keys = await this.#keys()
    this.#before = await Promise.all(keys.map(async (key) => [key, await redis.dumpBuffer(key)]))
  }

  #options(): LockedProcessorOptions<number, string | Once> {
    const { key: name, key_is_once: isOnce = false, expired, unlocked, limit } = this.#settings
    const key = (): string | Once =>
      isOnce ? this.#client.once(name ?? '', RETENTION_MS) : (name ?? '')
    // With `busyMs`, the worker does not reserve a key in the background between two steps.
    const busyMs = name === undefined || isOnce ? this.#settings.busy_ms : 60_000
    const options = { busyMs, whenExpired: expired, whenUnlocked: unlocked as undefined }
    return name === undefined ? options : { ...options, key, limit }
  }

  async #held(): Promise<string[]> {
    const { locks } = await this.#other.locks()
    const isHeld = (name: string): boolean =>
      locks.some(({ resource, holders }) => resource === name && holders.length > 0)
    return ['account', LOCK].filter(isHeld)
  }
}

/** Fences with a job ID, and returns the number of locks that the statements check. */
async function fence(guard: Guard | null): Promise<number> {
  const statements: string[] = []
  await guard?.fence((sql) => statements.push(sql), { dialect: 'sqlite', done: 'job' })
  const count = (table: string): number =>
    new Set(statements.filter((sql) => sql.includes(`INTO ${table}`))).size
  assert.equal(count('quorlock_done'), 1)
  return count('quorlock_fences')
}

for (const row of rows.filter(({ queues }) => queues?.includes('bullmq') ?? true)) {
  test(row.case, async (t) => {
    await redis.flushall()
    // An embedded node is cheaper, but its keys cannot be aged or read.
    const usesKeys = row.steps.some((step) => 'expire' in step || 'waiting' in step)
    const nodes = usesKeys ? [broker.url] : memory()
    const player = new Player(t, nodes, row.worker)
    for (const step of row.steps) {
      const [name, value] = Object.entries<unknown>({ ...step })[0] ?? assert.fail()
      const method = Reflect.get(player, name) as (value: unknown, step: Step) => unknown
      try {
        await method.call(player, value, step)
      } catch (cause) {
        throw new Error(`step ${JSON.stringify(step)} failed`, { cause })
      }
    }
  })
}
