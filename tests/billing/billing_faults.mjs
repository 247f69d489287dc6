// The BullMQ version of billing_faults.py.

import { existsSync, openSync, readFileSync, writeFileSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import * as bullmq from 'bullmq'

export const IS_SCHEDULER = process.argv[1].endsWith('scheduler.mjs')
const settings = JSON.parse(readFileSync('settings.json', 'utf8'))
const events = openSync('events', 'a')
const failing = new Set(settings.failing)
/** The start time of the scheduler's current bulk call, and the first send of that call. */
let batch

export class Queue extends bullmq.Queue {
  /** Sends one job of `addLockedBulk`. A scheduler dies only after the call has sent another job. */
  async add(name, data, options) {
    const { began, firstSend } = batch
    const killAt = async (point) => {
      const isDue = data.id >= (settings.kills[point] ?? Infinity)
      if (firstSend === undefined || !isDue || existsSync(point)) return
      await firstSend
      if (isFirst(point)) die(data.id, began)
    }
    const send = async () => {
      await killAt('before-send')
      const job = await super.add(name, data, options)
      record('queued', data.id, job.id, began)
      await killAt('after-send')
      return job
    }
    const sending = send()
    batch.firstSend ??= sending
    return sending
  }
}

export class Worker extends bullmq.Worker {
  constructor(name, processor, options) {
    const { connection } = options
    const queue = new bullmq.Queue(name, { connection })
    const addOther = () => queue.add('other', {}, { removeOnComplete: true })
    const dispatch = async (...call) => {
      if (existsSync('early')) throw new Error('the job failed before its processor started')
      if (existsSync('deployment')) throw new bullmq.UnrecoverableError('unknown job name')
      if (!existsSync('ignored')) await processor(...call)
    }
    const run = async (job, token, signal) => {
      if (job.name !== 'other') return deliver(job, () => dispatch(job, token, signal))
      await sleep(settings.other_seconds * 1000)
      if (!existsSync('draining')) await addOther()
    }
    // BullMQ's recovery of a killed worker's jobs is shortened like the lock's TTL.
    const lockDuration = Math.round(settings.stalled_after * 1000)
    const stalledInterval = Math.round(settings.stalled_interval * 1000)
    const { concurrency } = settings
    super(name, run, { ...options, concurrency, lockDuration, stalledInterval })
    const others = Array.from({ length: isFirst('others') ? settings.others : 0 }, addOther)
    Promise.all([this.waitUntilReady(), ...others]).then(() => record('ready', 0))
  }
}

/** Makes the scheduler's bulk call. */
export async function publish(addLockedBulk, queue, jobs) {
  batch = { began: now() }
  let results = []
  try {
    results = await addLockedBulk(queue, jobs, { ttlMs: Math.round(settings.ticket_ttl * 1000) })
    return results
  } catch (error) {
    results = error.results ?? []
    throw error
  } finally {
    for (const { name, status } of results) {
      if (status === 'published' || status === 'failed')
        record('returned', paymentOf(name), batch.began)
    }
  }
}

/** Records a pass, and waits while the run holds the scheduler. Returns the milliseconds to sleep. */
export async function endPass() {
  record('passed', 0)
  while (existsSync('hold')) {
    writeFileSync('held', '')
    await sleep(50)
  }
  return settings.poll_seconds * 1000
}

/** Wraps the worker's function. */
export function observed(charge) {
  return async (job, guard) => {
    record('ran', job.data.id, job.id)
    await charge(job, guard)
    killWorker('after-commit', job.data.id)
  }
}

/** Calls the provider, unless it is down, or this payment always fails or crashes. */
export async function callProvider(charge, due, name) {
  if (paymentOf(name) === settings.crashing) {
    await sleep((settings.job_seconds * 1000) / 3)
    die(settings.crashing)
  }
  if (existsSync('provider-down')) throw new Error('the provider is down')
  if (failing.has(paymentOf(name))) {
    await sleep(settings.job_seconds * 1000)
    throw new Error('the provider always fails for this payment')
  }
  if (settings.work_seconds) await sleep(settings.work_seconds * 1000)
  const status = await charge(due, name)
  killWorker('after-charge', paymentOf(name))
  return status
}

function paymentOf(name) {
  return Number(name.split(':')[1])
}

async function deliver(job, run) {
  record('delivered', job.data.id, job.id)
  try {
    await run()
  } catch (error) {
    const failure = job.attemptsMade + 1 < job.opts.attempts ? 'retried' : 'failed'
    record(error.name === 'DelayedError' ? 'requeued' : failure, job.data.id, job.id)
    throw error
  }
  record('completed', job.data.id, job.id)
}

/** Returns the seconds of the clock that Python's `time.monotonic` reads. */
function now() {
  return Number(process.hrtime.bigint()) / 1e9
}

function record(...words) {
  writeSync(events, `${[now(), process.pid, ...words].join(' ')}\n`)
}

function isFirst(name) {
  try {
    writeFileSync(name, '', { flag: 'wx' })
  } catch (error) {
    if (error.code === 'EEXIST') return false
    throw error
  }
  return true
}

function killWorker(point, payment) {
  if (payment === settings.kills[point] && isFirst(point)) die(payment)
}

function die(payment, ...began) {
  record('killed', payment, ...began)
  process.kill(process.pid, 'SIGKILL')
}
