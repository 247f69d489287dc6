/** Tests that only finished work is recorded as done. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { Database } from 'node-sqlite3-wasm'
import { AlreadyDoneError, type Client, type Guard, type Once } from 'quorlock'
import { addLocked, lockedProcessor } from 'quorlock/bullmq'
import { testClient } from 'quorlock/testing'

import { ROOT } from './markdown.js'
import { waitUntil } from './nodes.js'

const { schemas } = JSON.parse(readFileSync(join(ROOT, 'tests/vectors/sql.json'), 'utf8')) as {
  schemas: { dialect: string; statements: string[] }[]
}
const SCHEMA = schemas.find(({ dialect }) => dialect === 'sqlite')?.statements.join(';') ?? ''
const HOUR_MS = 3_600_000
const NO_OUTCOME = { name: 'InvalidArgumentError', field: 'release' }

const queue = {
  add: (_: string, data: object) => Promise.resolve({ data, opts: {} } as never),
  getJob: () => Promise.resolve(undefined),
}

type Work = (guard: Guard) => Promise<unknown>

/** The calls that run a function as a run-once job. */
const RUNNERS: Record<string, (client: Client, job: Once, work: Work) => Promise<unknown>> = {
  'once.run': (_, job, work) => job.run(work),
  handle: async (client, job, work) =>
    client.handle((await job.publish((ticket) => ticket)) ?? '', work),
  'a BullMQ ticket': async (client, job, work) =>
    lockedProcessor(client, (_, guard) => work(guard))(
      (await addLocked(queue, job, 'pay', {})) ?? assert.fail(),
    ),
  'a BullMQ key': (client, job, work) =>
    lockedProcessor(client, (_, guard) => work(guard), { key: () => job })({ data: {} } as never),
}

/** Fences in a new database that has already committed the ID `done`. */
async function repeat(guard: Guard, done: string): Promise<void> {
  const db = new Database()
  try {
    db.exec(SCHEMA)
    for (let call = 0; call < 2; call++) guard.fenceSync(db.exec.bind(db), { done })
  } finally {
    db.close()
  }
  await Promise.resolve()
}

async function begin(job: Once): Promise<Guard> {
  return (await job.begin({ waitMs: 5_000 })) ?? assert.fail('the job is done')
}

test('release() abandons a run-once job without an outcome, and only complete() records it', async (t) => {
  const job = testClient(t).once('job', HOUR_MS)
  await assert.rejects((await begin(job)).release(), NO_OUTCOME)
  const failed = await begin(job)
  failed.abandon()
  await failed.release()
  const succeeded = await begin(job)
  await succeeded.complete()
  await succeeded.release()
  assert.ok(await job.isDone())
})

test("release() frees a mutex ticket's lock, and leaves its work undone", async (t) => {
  const client = testClient(t)
  const ticket = (await client.mutex('job').publish((ticket) => ticket)) ?? ''
  assert.equal((await (await client.adopt(ticket)).release()).result, 'released')
  assert.equal(await client.handle(ticket, () => 'ran'), 'ran')
  assert.equal(await client.handle(ticket, () => 'ran again'), null)
})

for (const end of ['complete', 'release', 'abandon'] as const) {
  test(`kept work of a nested guard records the job only after complete() (${end})`, async (t) => {
    const client = testClient(t)
    const job = client.once('job', HOUR_MS)
    const guard = await begin(job)
    const nested = guard.reenter()
    let finish = (): void => undefined
    nested.keepUntil(new Promise<void>((resolve) => (finish = resolve)))
    await nested.release()
    if (end === 'release') await assert.rejects(guard.release(), NO_OUTCOME)
    else await guard[end]()
    assert.equal(await client.mutex('job').tryAcquire(), null)
    finish()
    await waitUntil('the lock is free', () => client.stats().holding === 0)
    await client.mutex('job').using(() => undefined)
    assert.equal(await job.isDone(), end === 'complete')
  })
}

for (const [name, run] of Object.entries(RUNNERS)) {
  test(`${name} succeeds after a repeat only if the ID is the job's name`, async (t) => {
    const client = testClient(t)
    const job = client.once('batch', HOUR_MS)
    const other = client.once('other', HOUR_MS)
    await assert.rejects(
      run(client, other, (guard) => repeat(guard, 'invoice:1')),
      AlreadyDoneError,
    )
    assert.equal(await other.isDone(), false)
    assert.ok(!(await run(client, job, (guard) => repeat(guard, 'batch'))))
    assert.ok(await job.isDone())
  })

  test(`${name} fails if kept work repeats another ID`, async (t) => {
    const client = testClient(t)
    const job = client.once('batch', HOUR_MS)
    const work: Work = (guard) => {
      guard.keepUntil(repeat(guard, 'invoice:1'))
      return repeat(guard, 'batch')
    }
    await assert.rejects(run(client, job, work), AlreadyDoneError)
    assert.equal(await job.isDone(), false)
  })

  if (name === 'handle') continue
  test(`${name} fails if its work catches the error of release()`, async (t) => {
    const client = testClient(t)
    const job = client.once('job', HOUR_MS)
    await assert.rejects(
      run(client, job, (guard) => guard.release().catch(() => undefined)),
      NO_OUTCOME,
    )
    assert.equal(await job.isDone(), false)
  })
}

test("a schedule's run fails after a repeat, even of the schedule's name", async (t) => {
  const schedule = testClient(t).schedule('report')
  const run = schedule.run({ due: Date.now() }, (guard) => repeat(guard, 'report'))
  await assert.rejects(run, AlreadyDoneError)
  assert.equal((await schedule.lastRun())?.outcome, 'failed')
})

test('a run-once name with a missing value is rejected without a warning', async (t) => {
  const client = testClient(t)
  const warn = t.mock.method(process, 'emitWarning', () => undefined)
  for (const name of ['payment-undefined', 'payment:null', 'payment:']) {
    const job = client.once(name, HOUR_MS)
    await assert.rejects(
      job.run(() => assert.fail(name)),
      { field: 'name' },
    )
    await assert.rejects(
      job.publish(() => assert.fail(name)),
      { field: 'name' },
    )
    assert.equal(await job.isDone(), false)
  }
  assert.equal(warn.mock.callCount(), 0)
})
