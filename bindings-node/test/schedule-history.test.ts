/** Tests the schedule features that use the run history: outcomes, resuming, manual runs and `overlap`. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { test, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import {
  AbortError,
  Client,
  type Guard,
  type Schedule,
  type ScheduledWork,
  type ScheduleOptions,
} from 'quorlock'
import { long } from 'quorlock-test-servers'

import { later, memory, waitUntil } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

const DAY_MS = 86_400_000

/** Returns the same schedule on two clients. */
function replicas(t: TestContext, options?: ScheduleOptions): [Schedule, Schedule] {
  const nodes = memory()
  const replica = (): Schedule => {
    const client = new Client(nodes)
    t.after(() => client.close())
    return client.schedule('report', { windowMs: 60_000, ...options })
  }
  return [replica(), replica()]
}

async function begin(schedule: Schedule, due: number): Promise<Guard> {
  return (await schedule.begin({ due })) ?? assert.fail('the firing did not start')
}

/** Starts the firing `due`, and leaves it unfinished. */
async function interrupt(schedule: Schedule, due: number): Promise<void> {
  ;(await begin(schedule, due)).abandon()
  await waitUntil('the run is recorded', async () => (await outcomeOf(schedule)) === 'interrupted')
}

async function outcomeOf(schedule: Schedule): Promise<string | undefined> {
  return (await schedule.lastRun())?.outcome
}

/** Returns work that appends the time of its firing to `dues`. */
function recordIn(dues: number[]): ScheduledWork {
  return (_, __, due) => dues.push(due.getTime())
}

test('lastRun reports a run on another replica while it runs and after it has ended', async (t) => {
  const [runner, reader] = replicas(t)
  assert.equal(await reader.lastRun(), null)
  const before = Date.now()
  const due = new Date(before - 5000)
  const guard = await begin(runner, due.getTime())
  const running = (await reader.lastRun()) ?? assert.fail()
  assert.deepEqual([running.due, running.durationMs, running.outcome], [due, null, 'running'])
  assert.ok(+running.started > before - 1000 && running.runner !== '')
  await later(30)
  await guard.complete()
  const ended = (await reader.lastRun()) ?? assert.fail()
  assert.deepEqual(ended, { ...running, durationMs: ended.durationMs, outcome: 'succeeded' })
  assert.ok(ended.durationMs !== null && ended.durationMs >= 20)
})

const failures: Record<string, ScheduledWork> = {
  throws: () => assert.fail('the report failed'),
  'returns a process that fails': () => spawn('sh', ['-c', 'exit 3'], { stdio: 'ignore' }),
  'keeps the lock for a promise that rejects': (guard) => {
    guard.keepUntil(later(1).then(() => assert.fail('the report failed')))
  },
}
for (const [name, work] of Object.entries(failures)) {
  test(`a run is recorded as failed, and is not resumed, if its work ${name}`, async (t) => {
    const [runner, other] = replicas(t)
    await assert.rejects(runner.run(work), /the report failed|exited with code 3/)
    assert.equal(await outcomeOf(other), 'failed')
    assert.equal(await other.resume(() => assert.fail()), 0)
  })
}

test('markFailed records a firing as run and failed', async (t) => {
  const [runner, other] = replicas(t)
  const due = Date.now()
  const guard = await begin(runner, due)
  guard.markFailed()
  await guard.complete()
  assert.deepEqual([await outcomeOf(other), await other.isDone(due)], ['failed', true])
})

test('resume runs the unfinished firings oldest first, and only once', async (t) => {
  const [old, fresh] = replicas(t)
  const [now, dues] = [Date.now(), [] as number[]]
  await old.run({ due: now - 3000 }, () => undefined)
  await interrupt(old, now - 1000)
  await interrupt(old, now - 2000)
  assert.equal(await fresh.resume(recordIn(dues)), 2)
  assert.equal(await fresh.resume(recordIn(dues)), 0)
  assert.deepEqual(dues, [now - 2000, now - 1000])
})

test('resume continues after an error, and then rejects with the first error', async (t) => {
  const [old, fresh] = replicas(t)
  const dues = [Date.now() - 2000, Date.now() - 1000]
  for (const due of dues) await interrupt(old, due)
  const resuming = fresh.resume((_, __, due) => Promise.reject(new Error(`${+due}`)))
  await assert.rejects(resuming, { message: `${dues[0]}` })
  for (const due of dues) assert.equal(await old.isDone(due), true)
})

test('resume does not count a firing that its runner finishes, and obeys signal', async (t) => {
  const [old, fresh] = replicas(t)
  const guard = await begin(old, Date.now())
  const controller = new AbortController()
  const cancelled = fresh.resume({ signal: controller.signal }, () => assert.fail())
  const waiting = fresh.resume(() => assert.fail())
  controller.abort()
  await assert.rejects(cancelled, AbortError)
  await guard.complete()
  assert.equal(await waiting, 0)
})

test('resume runs nothing with takeover: false', async (t) => {
  const [old, fresh] = replicas(t, { takeover: false })
  await interrupt(old, Date.now())
  assert.equal(await fresh.resume(() => assert.fail()), 0)
})

test('runNow waits for the running firing, always runs, and replaces no firing', async (t) => {
  const [runner, operator] = replicas(t)
  t.mock.timers.enable({ apis: ['Date'], now: Date.UTC(2030, 0, 1) })
  const guard = await begin(runner, Date.now() - 60_000)
  const manual = operator.runNow((_, __, due) => [guard.isHeld, due])
  assert.equal(await outcomeOf(operator), 'running')
  await guard.complete()
  assert.deepEqual(await manual, [false, new Date()])
  assert.deepEqual((await runner.lastRun())?.due, new Date())
  await assert.rejects(
    operator.runNow(() => assert.fail('the report failed')),
    /report failed/,
  )
  assert.equal(await outcomeOf(runner), 'failed')
  assert.equal(await runner.run(() => undefined), true)
})

test("overlap: 'skip' skips a firing while an earlier firing runs", async (t) => {
  const [first, second] = replicas(t, { overlap: 'skip' })
  const now = Date.now()
  const guard = await begin(first, now - 2000)
  assert.equal(await second.run({ due: now - 1000 }, () => assert.fail()), false)
  await guard.complete()
})

test("overlap: 'latest' keeps only the newest waiting firing", async (t) => {
  const [first, second] = replicas(t, { overlap: 'latest' })
  const [now, dues] = [Date.now(), [] as number[]]
  const guard = await begin(first, now - 2000)
  const older = second.run({ due: now - 1000 }, recordIn(dues))
  const newer = second.run({ due: now }, recordIn(dues))
  assert.equal(await older, false)
  await guard.complete()
  assert.equal(await newer, true)
  assert.deepEqual(dues, [now])
})

test('an invalid overlap, and due in runNow or resume, are rejected', async (t) => {
  for (const overlap of ['queue', true]) {
    assert.throws(() => replicas(t, { overlap } as ScheduleOptions), {
      name: 'InvalidArgumentError',
      argument: 'overlap',
      message: /skip.*latest/,
    })
  }
  const [schedule] = replicas(t)
  const options = { due: Date.now() } as object
  const error = { name: 'InvalidArgumentError', message: /due/ }
  await assert.rejects(
    schedule.runNow(options, () => assert.fail()),
    error,
  )
  await assert.rejects(
    schedule.resume(options, () => assert.fail()),
    error,
  )
})

for (const now of [0, Date.UTC(2024, 0, 1), Date.UTC(2050, 0, 1)]) {
  test(`fake timers that start in ${new Date(now).getUTCFullYear()} select the firing`, async (t) => {
    const [first, second] = replicas(t)
    t.mock.timers.enable({ apis: ['Date', 'setTimeout', 'setInterval'], now })
    const dues: number[] = []
    for (let day = 0; day < 3; day++) {
      for (const schedule of [first, second]) await schedule.run(recordIn(dues))
      assert.equal(await second.isDone(new Date()), true)
      t.mock.timers.tick(DAY_MS)
    }
    t.mock.timers.reset()
    assert.deepEqual(dues, [now, now + DAY_MS, now + 2 * DAY_MS])
  })
}

test('work that abandons its guard resolves, and its firing stays unfinished', async (t) => {
  const [runner, reader] = replicas(t)
  const due = Date.now() - 1000
  const abandon: ScheduledWork = (guard) => {
    guard.abandon()
  }
  assert.equal(await runner.run({ due }, abandon), true)
  assert.equal(await runner.run({ due: due + 1 }, () => undefined), true)
  assert.deepEqual(await reader.unfinished(), [new Date(due)])
  assert.equal(await reader.resume(() => undefined), 1)
  assert.deepEqual(await reader.unfinished(), [])
  assert.deepEqual((await reader.lastRun())?.due, new Date(due + 1))
})

test(
  'work that exceeds holdMaxMs has failed, and no replica repeats it',
  long('short TTL'),
  async (t) => {
    const [runner, standby] = replicas(t)
    const due = Date.now()
    const run = runner.run({ due, ttlMs: 1500, holdMaxMs: 1500 }, (guard) => guard.waitForLoss())
    await assert.rejects(run, { code: 'QUORLOCK_LEASE_LOST' })
    assert.equal(await standby.run({ due }, () => undefined), false)
    assert.equal(await outcomeOf(standby), 'failed')
  },
)

test('a hung run causes one warning', async (t) => {
  const [runner, other] = replicas(t, { windowMs: 10, overlap: 'skip' })
  const warnings = captureWarnings(t, 'QUORLOCK_SCHEDULE_HUNG')
  const guard = await begin(runner, Date.now())
  await sleep(120)
  for (let call = 0; call < 3; call++) assert.equal(await other.begin(), null)
  await guard.complete()
  await waitUntil('the warning is emitted', () => warnings().length > 0)
  assert.equal(warnings().length, 1)
})
