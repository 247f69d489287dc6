// The BullMQ version of billing_faults.py.

import { existsSync, openSync, readFileSync, writeFileSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import * as bullmq from 'bullmq'

export const IS_SCHEDULER = process.argv[1].endsWith('scheduler.mjs')
const settings = JSON.parse(readFileSync('settings.json', 'utf8'))
const events = openSync('events', 'a')
const [declined, failing] = [new Set(settings.declined), new Set(settings.failing)]
/** The time at which the scheduler's current publishing call began. */
let began

export class Queue extends bullmq.Queue {
  #latestJobs = new Map()

  async add(name, data, options) {
    const since = began ?? now()
    dieOnce('before-send', data.id)
    const job = await super.add(name, data, options)
    // BullMQ returns the existing job's ID for a duplicate.
    if (this.#latestJobs.get(data.id) !== job.id) record('queued', data.id, job.id, since)
    this.#latestJobs.set(data.id, job.id)
    dieOnce('after-send', data.id)
    return job
  }
}

export class Worker extends bullmq.Worker {
  constructor(name, processor, { connection }) {
    const queue = new bullmq.Queue(name, { connection })
    const addOther = () => queue.add('other', {}, { removeOnComplete: true })
    const run = async (job, token, signal) => {
      if (job.name !== 'other') return deliver(job, () => processor(job, token, signal))
      await sleep(settings.other_seconds * 1000)
      if (!existsSync('draining')) await addOther()
    }
    // BullMQ's recovery of a killed worker's jobs is shortened like the lock's TTL.
    const lockDuration = Math.round(settings.worker_ttl * 1000)
    const stalledInterval = Math.round(lockDuration / 4)
    const { concurrency } = settings
    super(name, run, { connection, concurrency, lockDuration, stalledInterval })
    const others = Array.from({ length: isFirst('others') ? settings.others : 0 }, addOther)
    Promise.all([this.waitUntilReady(), ...others]).then(() => record('ready', 0))
  }
}

/** Makes the scheduler's call of `addLocked`. */
export async function publish(addLocked, queue, lock, name, payment) {
  began = now()
  let job
  try {
    job = await addLocked(queue, lock, name, payment, { ttlMs: settings.lifetime_ms })
  } finally {
    if (job !== null) record('returned', payment.id, began)
  }
}

/** Gives a declined payment another status, as the page advises. Throws for a failing payment. */
export async function isDeclined(pool, id) {
  if (failing.has(id) || declined.has(id)) await sleep(settings.job_seconds * 1000)
  if (failing.has(id)) throw new Error('the provider always fails for this payment')
  if (declined.has(id))
    await pool.query("UPDATE payments SET status = 'declined' WHERE id = $1", [id])
  return declined.has(id)
}

/** Replaces the provider's delay. */
export async function work(idempotencyKey) {
  await sleep(settings.job_seconds * 1000)
  dieOnce('after-charge', Number(idempotencyKey.split(':')[1]))
}

/** Replaces `console.log`. */
export function report(job, step) {
  if (step.startsWith('finished')) dieOnce('after-commit', job.data.id)
  else record('ran', job.data.id, job.id)
}

async function deliver(job, run) {
  record('delivered', job.data.id, job.id)
  try {
    await run()
  } catch (error) {
    record(error.name === 'DelayedError' ? 'requeued' : 'failed', job.data.id, job.id)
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

function dieOnce(point, payment) {
  if (settings.kills[point] !== payment || !isFirst(point)) return
  record('killed', payment, point)
  process.kill(process.pid, 'SIGKILL')
}
