/** Tests that running work keeps its lock, and that work which can never end does not. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { PassThrough, type Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'

import { Client, type Guard } from 'quorlock'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'
import Redlock, { ExecutionError } from 'quorlock/redlock'

import { gc, later, memory, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

type Work = (guard: Guard) => Promise<void>

const queue = {
  add: (_: string, data: object) => Promise.resolve({ data, opts: {} } as never),
  getJob: () => Promise.resolve(undefined),
}

/** The calls that run a function under the lock `a`. */
const RUNNERS: Record<string, (client: Client, work: Work) => Promise<unknown>> = {
  using: (client, work) => client.mutex('a').using(work),
  'once.run': (client, work) => client.once('a', 60_000).run(work),
  'schedule.run': (client, work) => client.schedule('a').run({ due: Date.now() }, work),
  handle: async (client, work) =>
    client.handle((await client.mutex('a').publish((ticket) => ticket)) ?? '', work),
  "a BullMQ job's key": async (client, work) =>
    lockedProcessor(client, (_, guard) => work(guard), { key: () => 'a' })(
      (await addLocked(queue, client.mutex('published'), 'pay', {})) ?? assert.fail(),
    ),
  keepUntil: async (client, work) => {
    await using guard = await client.mutex('a').acquire()
    const running = work(guard)
    guard.keepUntil(running)
    await Promise.race([running, guard.waitForLoss()])
    guard.check()
  },
}

/** Returns new nodes, and a function that checks from another client whether a lock is held. */
function observed(t: TestContext): [string[], (name?: string) => Promise<boolean>] {
  const nodes = memory()
  const other = new Client(nodes)
  t.after(() => other.close())
  return [nodes, async (name = 'a') => (await other.inspect(name)).state === 'held']
}

async function collect(): Promise<void> {
  for (let round = 0; round < 10; round++) {
    await later(5)
    gc()
  }
}

for (const [name, run] of Object.entries(RUNNERS)) {
  test(`close() signals the loss, and keeps the lock until the work ends: ${name}`, async (t) => {
    const [nodes, isHeld] = observed(t)
    const client = new Client(nodes, { ttlMs: 600_000 })
    await using _ = await client.mutex('idle').acquire()
    const work = new EventTarget()
    let signal: AbortSignal | undefined
    const running = run(client, async (guard) => {
      signal = guard.signal
      await once(work, 'end')
    })
    const rejected = assert.rejects(running, { loss: 'closed' })
    await waitUntil('the work starts', () => signal !== undefined)
    assert.equal(await client.close(50), false)
    await waitUntil('the signal is aborted', () => signal?.aborted === true)
    await waitUntil('the idle lock is free', async () => !(await isHeld('idle')))
    assert.ok(await isHeld())
    work.dispatchEvent(new Event('end'))
    await rejected
    await waitUntil('the lock is free', async () => !(await isHeld()))
  })
}

test('quit() aborts the signal of a routine, which keeps its lock until it ends', async (t) => {
  const [nodes, isHeld] = observed(t)
  const redlock = new Redlock(nodes)
  let seen: boolean[] = []
  const running = redlock.using(['a'], 60_000, async (signal) => {
    await redlock.quit()
    seen = [signal.aborted, await isHeld()]
  })
  await assert.rejects(running, ExecutionError)
  assert.deepEqual(seen, [true, true])
  assert.equal(await isHeld(), false)
})

test("a collected guard's lock stays until its client is closed", async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_GUARD_NOT_KEPT')
  const [nodes, isHeld] = observed(t)
  const client = new Client(nodes, { ttlMs: 60_000 })
  await client.mutex('a').acquire().then(Boolean)
  await new Client(nodes, { ttlMs: 60_000 }).mutex('b').acquire().then(Boolean)
  await waitUntil('the guards are collected', () => collect().then(() => warnings().length === 2))
  await collect()
  assert.deepEqual([await isHeld('a'), await isHeld('b')], [true, true])
  await client.close()
  assert.equal(await isHeld(), false)
})

test('a term continues if the program keeps neither its election nor its client', async (t) => {
  const [nodes, isHeld] = observed(t)
  const client = await new Client(nodes)
    .elect('a')
    .waitUntilLeader()
    .then((term) => new WeakRef(term.client))
  await collect()
  assert.ok(await isHeld())
  // The client must remain, because it provides credentials and releases the lock at exit.
  await client.deref()?.close()
  assert.equal(await isHeld(), false)
})

test("a term's guard does not keep its election, which does not win again", async (t) => {
  const [nodes, isHeld] = observed(t)
  await using client = new Client(nodes)
  const [election, term] = await (async () => {
    const election = client.elect('a')
    return [new WeakRef(election), await election.waitUntilLeader()] as const
  })()
  await collect()
  assert.equal(election.deref(), undefined)
  assert.ok(term.isHeld)
  await client.simulateLoss('a')
  await term.release()
  await later(300)
  assert.equal(await isHeld(), false)
})

/** Starts an HTTP request on a new server. Returns the server's response, and a function that cancels the request. */
async function request(t: TestContext): Promise<[ServerResponse, () => Promise<unknown>]> {
  const server = createServer().listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const sent = get({ host: '127.0.0.1', port }).on('error', () => undefined)
  const [, response] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]
  return [response, () => (sent.destroy(), once(response, 'close'))]
}

const DOWNLOADS: Record<
  string,
  (rows: Readable, response: ServerResponse, cancel: () => Promise<unknown>) => Promise<unknown>
> = {
  'during the download': (rows, response, cancel) => (rows.pipe(response), cancel()),
  'before the download': async (rows, response, cancel) => {
    await cancel()
    rows.pipe(response)
  },
  'behind a transform': (rows, response, cancel) => {
    rows.pipe(new PassThrough()).pipe(response)
    return cancel()
  },
}

for (const [name, download] of Object.entries(DOWNLOADS)) {
  test(`a returned stream releases its lock if its HTTP client disconnects ${name}`, async (t) => {
    const [nodes, isHeld] = observed(t)
    await using client = new Client(nodes)
    const rows = await client.mutex('a').using(() => new PassThrough())
    rows.write('row')
    await download(rows, ...(await request(t)))
    await waitUntil('the lock is free', async () => !(await isHeld()))
    assert.ok(rows.destroyed)
  })
}

test('a returned stream with another reader keeps its lock after a disconnect', async (t) => {
  const [nodes, isHeld] = observed(t)
  await using client = new Client(nodes)
  const rows = await client.mutex('a').using(() => new PassThrough())
  const [response, cancel] = await request(t)
  rows.pipe(response)
  const copy = rows.pipe(new PassThrough()).toArray()
  await cancel()
  await later(20)
  assert.ok(await isHeld())
  rows.end('row')
  assert.equal((await copy).join(), 'row')
  await waitUntil('the lock is free', async () => !(await isHeld()))
})
