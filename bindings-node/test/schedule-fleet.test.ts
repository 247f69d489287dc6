/**
 * Runs `@nestjs/schedule` and node-cron on four replicas against three servers, and kills replicas at random.
 *
 * A firing is completed when the nodes have recorded it. A replica that is killed between the end of its work and that
 * record has not completed the firing, so the work runs again. The test counts those repeats separately.
 *
 * `QUORLOCK_FIRINGS` sets the number of firings of each schedule. `make test-schedules` uses 100.
 */

import assert from 'node:assert/strict'
import { fork, type ChildProcess } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'

import { long, startServers } from 'quorlock-test-servers'

import type { Report } from './schedule-replica.js'

const FIRINGS = Number(process.env.QUORLOCK_FIRINGS ?? 3)
const IS_LONG = process.env.QUORLOCK_FIRINGS !== undefined
const NAMES = ['cron', 'interval', 'node-cron']
/** Each replica has a different time zone, which must not affect the firings. */
const ZONES = ['UTC', 'Europe/London', 'America/New_York', 'Asia/Kathmandu']
/** The errors that an overloaded machine can cause. The run then counts as interrupted. */
const OVERLOAD = ['QUORLOCK_LEASE_LOST', 'QUORLOCK_QUORUM_UNAVAILABLE']

type Result = Extract<Report, { type: 'result' }> & { readonly replica: ChildProcess }

/** One start of a firing's work. */
interface Run {
  readonly name: string
  readonly due: number
  readonly replica: ChildProcess
  /** The runs of the same schedule that had not ended when this run started. */
  readonly concurrent: readonly Run[]
  hasEnded: boolean
}

/** Runs the replicas until every schedule has had enough firings, and returns what they reported. */
async function runFleet(
  nodes: readonly string[],
  replicas: ChildProcess[],
): Promise<{ runs: Run[]; results: Result[]; readyAt: number }> {
  const runs: Run[] = []
  const results: Result[] = []
  const events = new EventEmitter()
  const ready = new Set<ChildProcess>()
  /** When all four replicas were running for the first time. Earlier firings do not count. */
  let readyAt = Infinity
  const endedFirings = (name: string): number =>
    new Set(
      runs
        .filter((run) => run.name === name && run.hasEnded && run.due > readyAt)
        .map((run) => run.due),
    ).size
  let isEnough = false
  let isStopping = false
  let kills = 0

  const start = (index: number): void => {
    const replica = fork(join(__dirname, 'schedule-replica.js'), [`${index * 400}`, ...nodes], {
      env: { ...process.env, TZ: ZONES[index] },
      execArgv: [],
    })
    replicas.push(replica)
    replica.on('exit', (code) => {
      ready.delete(replica)
      if (!replica.killed && !isStopping)
        events.emit('error', new Error(`a replica exited with ${code}`))
      // Starting a replica is expensive, so the short form continues with the survivors.
      else if (IS_LONG && !isStopping) start(index)
    })
    replica.on('message', (report: Report) => {
      if (report.type === 'ready') ready.add(replica)
      else if (report.type === 'result') results.push({ ...report, replica })
      else onStep(replica, report.type, report.name, report.due)
      if (ready.size === ZONES.length) readyAt = Math.min(readyAt, Date.now())
      isEnough = kills >= 2 && NAMES.every((name) => endedFirings(name) >= FIRINGS)
      if (isEnough && ready.size === replicas.filter((one) => !one.killed).length)
        events.emit('enough')
    })
  }

  const kill = (replica: ChildProcess | undefined): void => {
    if (replica === undefined || replica.killed || isEnough || ready.size <= 2) return
    ready.delete(replica)
    replica.kill('SIGKILL')
    kills++
  }

  const onStep = (replica: ChildProcess, step: string, name: string, due: number): void => {
    const open = runs.filter((run) => run.name === name && !run.hasEnded)
    if (step === 'start') runs.push({ name, due, replica, concurrent: open, hasEnded: false })
    for (const run of open) {
      if (step === 'end' && run.replica === replica && run.due === due) run.hasEnded = true
    }
    // A kill at the step `end` comes after the work and before the record.
    // The short form kills one replica at each step.
    const isDrawn = IS_LONG
      ? randomInt(30) === 0
      : (step === 'start') === (kills === 0) && randomInt(2) === 0
    if (isDrawn && due > readyAt) kill(replica)
    // A delayed kill can also hit a waiting replica, or a runner that is writing the record.
    if (IS_LONG && due > readyAt && randomInt(30) === 0) {
      setTimeout(kill, randomInt(4), randomInt(2) === 0 ? replica : [...ready][randomInt(4)])
    }
    if (!replica.killed) replica.send(`${step} ${name} ${due}`)
  }

  for (const index of ZONES.keys()) start(index)
  await once(events, 'enough')
  isStopping = true
  const stop = async (replica: ChildProcess): Promise<void> => {
    replica.send('stop')
    assert.deepEqual(await once(replica, 'close'), [0, null])
  }
  await Promise.all([...ready].map(stop))
  return { runs, results, readyAt }
}

test(
  'four replicas complete each firing once while replicas are killed',
  { ...long('fleet'), timeout: 120_000 + FIRINGS * 2000 },
  async (t) => {
    const servers = await startServers(3)
    const replicas: ChildProcess[] = []
    t.after(async () => {
      for (const replica of replicas) replica.removeAllListeners('exit').kill('SIGKILL')
      await Promise.all(servers.map((server) => server.stop()))
    })
    const fleet = await runFleet(
      servers.map((server) => server.url),
      replicas,
    )
    t.diagnostic(`${replicas.filter((replica) => replica.killed).length} replicas killed`)

    for (const name of NAMES) {
      const runs = fleet.runs.filter((run) => run.name === name)
      const results = fleet.results.filter((result) => result.name === name)
      const covers = ({ between: [from, to] }: Result, due: number): boolean =>
        from <= due && due <= to
      const errors = results.filter((result) => result.error !== undefined)
      const isRecorded = (run: Run): boolean =>
        results.some(({ replica, recorded }) => replica === run.replica && recorded === run.due)
      const isInterrupted = (run: Run): boolean =>
        !isRecorded(run) &&
        (run.replica.killed ||
          errors.some((one) => one.replica === run.replica && covers(one, run.due)))

      for (const { error } of errors) assert.ok(OVERLOAD.includes(error ?? ''), `${name}: ${error}`)
      const repeated = runs.filter((run, index) =>
        runs.slice(index + 1).some(({ due }) => due === run.due),
      )
      for (const run of repeated)
        assert.ok(isInterrupted(run), `${name}: ${run.due} ran again after it completed`)
      for (const run of runs)
        assert.ok(run.concurrent.every(isInterrupted), `${name}: ${run.due} overlapped another run`)

      // Every firing for which a replica's call returned must have a run that reached the end of its work.
      const dues = [...new Set(runs.filter((run) => run.hasEnded).map((run) => run.due))]
      for (const result of results.filter(({ error }) => error === undefined)) {
        assert.ok(
          dues.some((due) => covers(result, due)),
          `${name}: ${result.between[0]} was missed`,
        )
      }
      // On an overloaded machine, every timer can skip a second. Only the long form requires that none is skipped.
      const counted = dues.filter((due) => due > fleet.readyAt)
      const gaps = (Math.max(...counted) - Math.min(...counted)) / 1000 + 1 - counted.length
      const afterEnd = repeated.filter((run) => run.hasEnded).length
      t.diagnostic(
        `${name}: ${counted.length} firings, ${gaps} seconds without a firing, ${repeated.length - afterEnd} takeovers during ` +
          `the work, ${afterEnd} repeats between the work and the record, ${errors.length} errors`,
      )
      if (IS_LONG) assert.equal(gaps, 0)
    }
  },
)
