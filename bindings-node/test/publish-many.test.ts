// Tests `client.publishMany` and `addLockedBulk`, which share one loop.
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { after, before, test, type TestContext } from 'node:test'
import { inspect } from 'node:util'

import { Queue, Worker, type Job } from 'bullmq'
import {
  Client,
  ClientClosedError,
  InvalidArgumentError,
  LockTimeoutError,
  PublishError,
  Ticket,
  type PublishJob,
  type PublishResult,
} from 'quorlock'
import {
  addLocked,
  addLockedBulk,
  lockedProcessor,
  type BulkJob,
  type Locked,
} from 'quorlock/bullmq'
import { long, startServers, type Server } from 'quorlock-test-servers'

import { memory, PATIENT, waitUntil } from './nodes.js'

interface Order {
  readonly id: string
}

const RETENTION_MS = 60_000

let server: Server
let last = 0

before(async () => {
  ;[server] = await startServers(1)
})

after(() => server.stop())

function open(t: TestContext, keyPrefix = `many-${++last}:`): Client {
  const client = new Client(server.url, { ...PATIENT, keyPrefix })
  t.after(() => client.close())
  return client
}

function openQueue(t: TestContext): Queue<Locked<Order>> {
  const connection = { host: '127.0.0.1', port: server.port }
  const queue = new Queue<Locked<Order>>(`many-${++last}`, { connection })
  t.after(() => queue.close())
  return queue
}

function jobsOf(client: Client, ...names: string[]): PublishJob<string>[] {
  return names.map((name) => ({ lock: client.once(name, RETENTION_MS), data: name }))
}

function orderOf(client: Client, id: string, opts?: BulkJob<Order>['opts']): BulkJob<Order> {
  return { lock: client.once(id, RETENTION_MS), name: 'charge', data: { id }, opts }
}

const keep = (ticket: Ticket): Ticket => ticket
const statuses = (results: PublishResult<unknown>[]): string[] => results.map((one) => one.status)
// Like a real send, this promise stays reachable. Otherwise a garbage collection would release the send's lock.
const hanging = new Promise<never>(() => undefined)
const never = (): Promise<never> => hanging

/** Returns the error with which a bulk call must reject. */
async function failureOf<T>(call: Promise<PublishResult<T>[]>): Promise<PublishError<T>> {
  const error = await call.then(
    () => assert.fail('the call succeeded'),
    (thrown: unknown) => thrown,
  )
  assert.ok(error instanceof PublishError, inspect(error))
  return error as PublishError<T>
}

test('publishMany tries every job, and then rejects with all results in order', async (t) => {
  const client = open(t)
  await client.once('queued', RETENTION_MS).publish(keep)
  await client.once('done', RETENTION_MS).run(() => undefined)
  await using running = await client.mutex('running').acquire()
  const error = new Error('the broker is down')
  const jobs = jobsOf(client, 'queued', 'bad', 'new', 'done', 'worse')
  jobs.push({ lock: client.mutex(running.resource), data: '' })
  jobs.push({ lock: client.mutex('mutex'), data: 'mutex' })
  const options = { ttlMs: 60_000, delayMs: 500 }
  const failure = await failureOf(
    client.publishMany(jobs, options, (ticket, data) => {
      if (data === 'bad') throw error
      return data === 'worse' ? Promise.reject(error) : `${data} ${ticket.resource} ${ticket.ttlMs}`
    }),
  )
  const empty = { value: undefined, error: undefined }
  assert.deepEqual(failure.results, [
    { ...empty, name: 'queued', status: 'held' },
    { ...empty, name: 'bad', status: 'failed', error },
    { ...empty, name: 'new', status: 'published', value: 'new new 60500' },
    { ...empty, name: 'done', status: 'done' },
    { ...empty, name: 'worse', status: 'failed', error },
    { ...empty, name: 'running', status: 'held' },
    { ...empty, name: 'mutex', status: 'published', value: 'mutex mutex 60500' },
  ])
  const repeated = [...jobsOf(client, 'bad', 'new'), { lock: client.mutex('mutex'), data: '' }]
  const again = await client.publishMany(repeated, keep)
  assert.deepEqual(statuses(again), ['published', 'held', 'held'])
  assert.deepEqual(
    [failure.code, failure.cause, failure.message],
    [
      'QUORLOCK_PUBLISH_FAILED',
      error,
      '2 of 7 jobs could not be published. The first error, for "bad", is: the broker is down',
    ],
  )
  assert.doesNotMatch(inspect(failure, { depth: null }) + JSON.stringify(failure), /60500/)
})

test('an invalid job fails alone, and an invalid call rejects', async (t) => {
  const client = open(t)
  const invalid = [
    null,
    { lock: 'name' },
    { lock: client.semaphore('semaphore', 1) },
    ...jobsOf(open(t), 'foreign'),
    { lock: client.mutex('typo'), date: 1 },
    { lock: client.mutex('') },
    { lock: client.once('retention', NaN) },
    ...jobsOf(client, 'payment-undefined'),
  ] as PublishJob<string>[]
  const { results } = await failureOf(
    client.publishMany([...invalid, ...jobsOf(client, 'valid')], keep),
  )
  assert.equal(results.pop()?.status, 'published')
  const names = results.map(({ name }) => name)
  assert.deepEqual(names, [null, null, null, null, 'typo', '', 'retention', 'payment-undefined'])
  for (const { error } of results) assert.ok(error instanceof InvalidArgumentError)
  assert.match(String(results[1]?.error), /jobs\[1\].*must be \{ lock, data \}/)
  await assert.rejects(client.publishMany(invalid.slice(0, 1), keep), PublishError)
  assert.deepEqual(await client.publishMany([], keep), [])

  const publish = client.publishMany.bind(client) as (...args: unknown[]) => Promise<unknown>
  const jobs = jobsOf(client, 'unsent')
  await assert.rejects(publish('name', keep), { field: 'jobs' })
  await assert.rejects(publish(jobs), { field: 'publish.send' })
  await assert.rejects(publish(jobs, { waitMs: 1 }, keep), { field: 'publish.waitMs' })
  await assert.rejects(publish(jobs, { ttlMs: 1 }, keep), { argument: 'ttlMs' })
  await assert.rejects(publish(jobs, { delayMs: -1 }, keep), { field: 'publish.delay_ms' })
  await assert.rejects(publish(jobs, { acquire: { ttlMs: 1 } }, keep), InvalidArgumentError)
})

test('a hanging send fails after the TTL, and stops no other job', long('short TTL'), async (t) => {
  const client = open(t)
  let finish: (() => void) | undefined
  const hanging = new Promise<void>((resolve) => (finish = resolve))
  const { results } = await failureOf(
    client.publishMany(
      jobsOf(client, 'hanging', 'next'),
      { acquire: { ttlMs: 2_000 } },
      (_, name) => (name === 'hanging' ? hanging : undefined),
    ),
  )
  finish?.()
  await client.health()
  assert.deepEqual(statuses(results), ['failed', 'published'])
  assert.ok(results[0]?.error instanceof LockTimeoutError)
})

test('two schedulers with the same jobs in opposite order publish each job once', async (t) => {
  const queue = openQueue(t)
  const ids = Array.from({ length: 600 }, (_, id) => String(id))
  const results = await Promise.all(
    [ids, ids.toReversed()].map((order) => {
      const client = open(t, 'opposite:')
      return addLockedBulk(
        queue,
        order.map((id) => orderOf(client, id)),
      )
    }),
  )
  const namesOf = (status: string): unknown[] =>
    results
      .flat()
      .flatMap((one) => (one.status === status ? [one.name] : []))
      .sort()
  assert.deepEqual(namesOf('published'), ids.toSorted())
  assert.deepEqual(namesOf('held'), ids.toSorted())
  assert.equal(await queue.getWaitingCount(), ids.length)
})

test('an endless iterator is read lazily, and is closed by an abort', async (t) => {
  const client = open(t)
  const seen = { read: 0, sent: 0, isClosed: false }
  function* endless(): Generator<PublishJob<string>> {
    try {
      for (;;) yield* jobsOf(client, `job:${seen.read++}`)
    } finally {
      seen.isClosed = true
    }
  }
  const controller = new AbortController()
  const acquire = { signal: controller.signal }
  const publishing = client.publishMany(endless(), { acquire }, () => {
    seen.sent++
    controller.abort('stop')
    return never()
  })
  await assert.rejects(publishing, { name: 'AbortError', cause: 'stop' })
  await waitUntil('only the started send has its lock', async () => {
    const { locks } = await client.locks()
    return seen.isClosed && locks.filter(({ holders }) => holders.length > 0).length === 1
  })
  assert.ok(seen.read <= 8_000, `${seen.read} jobs were read`)
  assert.equal(seen.sent, 1)
  assert.deepEqual(getEventListeners(controller.signal, 'abort'), [])
  await assert.rejects(client.publishMany(endless(), { acquire }, keep), { name: 'AbortError' })
})

test('several batches keep their order', async (t) => {
  const client = open(t)
  await client.once('done', RETENTION_MS).run(() => undefined)
  const names = Array.from({ length: 4_001 }, (_, at) => (at % 1_000 === 0 ? `new:${at}` : 'done'))
  const results = await client.publishMany(jobsOf(client, ...names), (_, name) => name)
  assert.deepEqual(
    results.map(({ status, value }) => value ?? status),
    names,
  )
})

test('the jobs of an async iterator are sent while it waits', async (t) => {
  const client = open(t)
  const sent: string[] = []
  async function* slow(): AsyncGenerator<PublishJob<string>> {
    for (const name of ['a', 'b', 'c']) {
      yield* jobsOf(client, name)
      await waitUntil(`${name} is sent`, () => sent.includes(name))
    }
  }
  const results = await client.publishMany(slow(), (_, name) => sent.push(name))
  assert.deepEqual(
    results.map(({ value }) => value),
    [1, 2, 3],
  )
})

test('the error of an iterator is thrown after its earlier jobs are published', async (t) => {
  const client = open(t)
  function* broken(): Generator<PublishJob<string>> {
    yield* jobsOf(client, 'a', 'b')
    throw new Error('the cursor is closed')
  }
  const send = t.mock.fn(keep)
  await assert.rejects(client.publishMany(broken(), send), /the cursor is closed/)
  assert.equal(send.mock.callCount(), 2)
})

test('closing the client rejects a running call and later calls', async () => {
  const client = new Client(memory())
  const send = (): Promise<never> => client.close().then(never)
  await assert.rejects(client.publishMany(jobsOf(client, 'a'), send), ClientClosedError)
  await assert.rejects(client.publishMany(jobsOf(client, 'b'), keep), ClientClosedError)
})

test('addLockedBulk rejects an ID that all jobs would share', async (t) => {
  const [client, queue] = [open(t), openQueue(t)]
  for (const job of [{ jobId: 'all' }, { deduplication: { id: 'all' } }])
    await assert.rejects(addLockedBulk(queue, [orderOf(client, 'one')], { job }), /each job's opts/)
})

test('a mutex rejects the deduplication modes that it would defeat, before any I/O', async (t) => {
  const client = open(t)
  const lock = client.mutex('product')
  const add = t.mock.fn(() => Promise.resolve({ id: '1', opts: {} } as Job<Locked<object>>))
  const queue = { add, getJob: () => Promise.resolve(undefined) }
  const modes = (mode: object): object => ({ deduplication: { id: 'product', ...mode } })
  // A check after the acquisition would not be reached.
  const holder = await lock.acquire()
  for (const mode of ['keepLastIfActive', 'replace']) {
    const opts = modes({ [mode]: true })
    const withDefault = { ...queue, defaultJobOptions: opts }
    const row = { lock, name: 'index', data: {} }
    const rethrowCause = (error: unknown): never => assert.fail((error as Error).cause as Error)
    for (const publish of [
      () => addLocked(queue, lock, 'index', {}, { job: opts }),
      () => addLocked(withDefault, lock, 'index', {}, { job: { attempts: 2 } }),
      () => addLockedBulk(queue, [{ ...row, opts }]).catch(rethrowCause),
      () => addLockedBulk(withDefault, [row]).catch(rethrowCause),
    ])
      await assert.rejects(publish, {
        name: 'InvalidArgumentError',
        message: new RegExp(`${mode}.*\\bkey\\b`),
      })
  }
  await holder.release()

  const replacing = { ...queue, defaultJobOptions: modes({ replace: true }) }
  assert.ok(await addLocked(replacing, client.once('once', RETENTION_MS), 'index', {}))
  const allowed = [modes({ ttl: 1_000, extend: true }), modes({ replace: false })]
  for (const [index, job] of [...allowed, { deduplication: undefined } as object].entries())
    assert.ok(await addLocked(replacing, client.mutex(`allowed:${index}`), 'index', {}, { job }))
  assert.equal(add.mock.callCount(), 4)
})

test('addLockedBulk applies the options of each job, and workers adopt the locks', async (t) => {
  const [client, queue] = [open(t), openQueue(t)]
  await queue.add('other', {} as never, { jobId: 'taken', delay: 60_000 })
  const jobs = [
    { ...orderOf(client, 'no lock'), lock: undefined as never },
    orderOf(client, 'plain'),
    orderOf(client, 'delayed', { delay: 5_000, attempts: 7 }),
    orderOf(client, 'ignored', { jobId: 'taken' }),
    orderOf(client, 'rejected', { jobId: '0' }),
    orderOf(client, 'repeated', { repeat: { every: 1_000 } } as object),
    { ...orderOf(client, 'no data'), data: 1 as never },
  ]
  const { results, message } = await failureOf(
    addLockedBulk(queue, jobs, { ttlMs: 60_000, job: { attempts: 3 } }),
  )
  const failed = ['failed', 'failed', 'failed']
  assert.deepEqual(statuses(results), ['failed', 'published', 'published', 'held', ...failed])
  assert.match(message, /^4 of 7 jobs .* must be \{ lock, name, data, opts \}/)
  // The status narrows the type of `value`.
  const added: Job<Locked<Order>>[] = results.flatMap((result) =>
    result.status === 'published' ? [result.value] : [],
  )
  assert.deepEqual(
    added.map(({ data, opts }) => [
      data.id,
      opts.attempts,
      Ticket.decode(data.quorlock.ticket ?? '').ttlMs,
    ]),
    [
      ['plain', 3, 60_000],
      ['delayed', 7, 65_000],
    ],
  )

  await added[1]?.remove()
  await waitUntil('only the queued job has its lock', async () => {
    const held = (await client.locks()).locks.filter(({ holders }) => holders.length > 0)
    return held.map(({ resource }) => resource).join() === 'plain'
  })
  const worker = new Worker(queue.name, undefined, { connection: queue.opts.connection })
  t.after(() => worker.close())
  const processor = lockedProcessor(client, (_, guard) => Promise.resolve(guard.isAdopted))
  assert.equal(await processor((await worker.getNextJob('token')) as never), true)
  assert.deepEqual(statuses(await addLockedBulk(queue, jobs.slice(1, 2))), ['done'])
  await assert.rejects(addLockedBulk({} as never, jobs), { field: 'queue' })
  await assert.rejects(addLockedBulk(queue, jobs, { delay: 1 } as object), InvalidArgumentError)
})
