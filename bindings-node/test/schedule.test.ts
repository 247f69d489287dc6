import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import cron from 'node-cron'
import {
  AbortError,
  Client,
  InvalidArgumentError,
  LeaseLostError,
  LockContendedError,
  type FiringOptions,
  type Schedule,
  type ScheduleOptions,
} from 'quorlock'

import { later, memory } from './nodes.js'
import { captureWarnings } from './process-warnings.js'

const DAY_MS = 86_400_000

interface Replica {
  readonly client: Client
  readonly schedule: Schedule
}

/** Returns two replicas of one schedule. */
function replicas(t: TestContext, options?: ScheduleOptions): [Replica, Replica] {
  const nodes = memory()
  const replica = (): Replica => {
    const client = new Client(nodes)
    t.after(() => client.close())
    return { client, schedule: client.schedule('report', options) }
  }
  return [replica(), replica()]
}

function invalid(argument: string, message: RegExp): (error: unknown) => true {
  return (error) => {
    assert.ok(error instanceof InvalidArgumentError, String(error))
    assert.equal(error.argument, argument)
    assert.match(error.message, message)
    return true
  }
}

test('each firing runs once, and runs of different firings do not overlap', async (t) => {
  const fleet = replicas(t)
  const now = Date.now()
  const dues = [now - 2, now - 1, now]
  const ran: number[] = []
  let running = 0
  const work = async (_: unknown, __: unknown, due: Date): Promise<void> => {
    assert.equal(++running, 1)
    await later(5)
    ran.push(due.getTime())
    running--
  }
  const results = await Promise.all(
    dues.flatMap((due) => fleet.map(({ schedule }) => schedule.run({ due }, work))),
  )
  assert.deepEqual(ran.sort(), dues)
  assert.equal(results.filter(Boolean).length, 3)
  assert.equal(await fleet[0].schedule.isDone(now), true)
  assert.equal(await fleet[0].schedule.isDone(now + 1), false)
})

test('without due, the firing is the start of the current window', async (t) => {
  const [{ schedule }] = replicas(t, { windowMs: 10_000 })
  const before = Date.now()
  let dueMs = NaN
  assert.equal(await schedule.run((_, __, due) => (dueMs = due.getTime())), true)
  assert.equal(dueMs % 10_000, 0)
  assert.ok(dueMs > before - 10_000 && dueMs <= Date.now() + 1000)
  assert.equal(await schedule.run({ due: dueMs }, () => assert.fail()), false)
})

test('a Date, a number and strings with different offsets identify the same firing', async (t) => {
  const [{ schedule }] = replicas(t)
  const date = new Date()
  const shifted = new Date(date.getTime() + 5.5 * 3_600_000).toISOString().replace('Z', '+05:30')
  const results = []
  for (const due of [date, date.getTime(), date.toISOString(), shifted]) {
    results.push(await schedule.run({ due }, () => undefined))
  }
  assert.deepEqual(results, [true, false, false, false])
})

test('an error is passed through and counts as a run', async (t) => {
  const [first, second] = replicas(t)
  const [due, failure] = [new Date(), new Error('the report failed')]
  await assert.rejects(
    first.schedule.run({ due }, () => Promise.reject(failure)),
    failure,
  )
  assert.equal(await second.schedule.run({ due }, () => undefined), false)
})

for (const takeover of [true, false]) {
  for (const cause of ['abort', 'abandon', 'close']) {
    test(`after ${cause}, takeover: ${takeover} decides whether a waiting replica runs`, async (t) => {
      const [first, second] = replicas(t, { takeover })
      const [due, controller, stopped] = [new Date(), new AbortController(), new Error('stopped')]
      let waiting: Promise<boolean> | undefined
      const running = first.schedule.run({ due, signal: controller.signal }, async (guard) => {
        waiting = second.schedule.run({ due }, () => undefined)
        if (cause === 'close') return first.client.close(0)
        if (cause === 'abort') controller.abort()
        else guard.abandon()
        throw stopped
      })
      await assert.rejects(running, cause === 'close' ? LeaseLostError : stopped)
      assert.equal(await waiting, takeover)
    })
  }
}

test('work that succeeds after an abort counts as a run', async (t) => {
  const [{ schedule }] = replicas(t)
  const [due, controller] = [new Date(), new AbortController()]
  const abort = (): void => {
    controller.abort()
  }
  assert.equal(await schedule.run({ due, signal: controller.signal }, abort), true)
  assert.equal(await schedule.isDone(due), true)
})

test('begin returns a guard, and a waiting call obeys signal and waitMs', async (t) => {
  const [first, second] = replicas(t)
  const [due, controller] = [new Date(), new AbortController()]
  const guard = await first.schedule.begin({ due })
  assert.ok(guard)
  await assert.rejects(second.schedule.begin({ due, waitMs: 0 }), LockContendedError)
  const waiting = second.schedule.run({ due, signal: controller.signal }, () => assert.fail())
  controller.abort()
  await assert.rejects(waiting, AbortError)
  await guard.complete()
  assert.equal(await second.schedule.begin({ due }), null)
})

test('invalid input is rejected before any I/O', async (t) => {
  const [{ client, schedule }] = replicas(t)
  const before = client.stats()
  for (const windowMs of [0, -1, NaN, Infinity, '60' as unknown as number]) {
    assert.throws(
      () => client.schedule('report', { windowMs }),
      invalid('windowMs', /must|infinite/),
    )
  }
  assert.throws(() => client.schedule('report', { ttlMs: 1 } as ScheduleOptions), /ttlMs/)
  const local = new Date().toISOString().slice(0, -1)
  const dues: [unknown, RegExp][] = [
    [local, /time zone/],
    [local.slice(0, 10), /time zone/],
    ['2030-13-01T00:00:00Z', /not a valid date/],
    [new Date(NaN), /not a valid date/],
    [NaN, /not a valid date/],
    [null, /must be a Date/],
    [Math.floor(Date.now() / 1000), /in the past/],
  ]
  for (const [due, message] of dues) {
    const running = schedule.run({ due } as FiringOptions, () => assert.fail())
    await assert.rejects(running, invalid('due', message))
  }
  const misplaced = { windowMs: 1000 } as FiringOptions
  await assert.rejects(
    schedule.run(misplaced, () => assert.fail()),
    /windowMs/,
  )
  await assert.rejects(
    schedule.run(function* () {
      yield 1
    }),
    /generator/,
  )
  assert.equal(client.stats().acquired, before.acquired)
})

test('a call without due needs a window', async (t) => {
  const [{ schedule }] = replicas(t)
  await assert.rejects(
    schedule.run(() => assert.fail()),
    invalid('windowMs', /due/),
  )
  await assert.rejects(schedule.begin(), invalid('windowMs', /due/))
  assert.equal(await schedule.runNow(() => 'ran'), 'ran')
})

test('a timer that fires more often than the window causes one warning', async (t) => {
  const warnings = captureWarnings(t, 'QUORLOCK_WINDOW_TOO_LONG')
  const [{ schedule }] = replicas(t, { windowMs: 3_600_000 })
  for (let call = 0; call < 4; call++) await schedule.run(() => undefined)
  assert.equal(warnings().length, 1)
  assert.match(warnings()[0] ?? '', /called twice within its window/)
})

/** Returns the time at which the clocks in Europe change in `month` (0 is January) of 2030. */
function clockChange(month: number): number {
  const lastDay = new Date(Date.UTC(2030, month + 1, 0, 1))
  return lastDay.getTime() - lastDay.getUTCDay() * DAY_MS
}

for (const [season, month] of [
  ['spring', 2],
  ['autumn', 9],
] as const) {
  test(`node-cron's firings each run once across the clock change in ${season}`, async (t) => {
    const fleet = replicas(t)
    const planned: Date[] = []
    t.mock.timers.enable({ apis: ['Date', 'setTimeout'], now: clockChange(month) - 2 * 3_600_000 })
    const task = cron.schedule('30 * * * *', ({ date }) => planned.push(date), {
      timezone: 'Europe/Berlin',
    })
    for (let step = 0; step < 8; step++) {
      t.mock.timers.tick(1_800_000)
      await new Promise(setImmediate)
    }
    await task.destroy()
    assert.ok(planned.length >= 3 && planned.some((date) => +date > clockChange(month)))

    const ran: Date[] = []
    for (const due of planned) {
      for (const { schedule } of fleet) await schedule.run({ due }, () => ran.push(due))
    }
    t.mock.timers.reset()
    assert.deepEqual(ran, planned)
  })
}

test('one local time with the summer and the winter offset is two firings', async (t) => {
  const [{ schedule }] = replicas(t, { retentionMs: 2 * DAY_MS })
  const day = new Date().toISOString().slice(0, 10)
  const results = []
  for (const time of ['02:30+02:00', '02:30+01:00', '01:30Z']) {
    results.push(await schedule.run({ due: `${day}T${time}` }, () => undefined))
  }
  assert.deepEqual(results, [true, true, false])
})
