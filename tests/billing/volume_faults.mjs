// The BullMQ version of volume_faults.py. BullMQ's own counter has the number of published jobs.

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import * as bullmq from 'bullmq'

const { failing, kills } = JSON.parse(readFileSync('settings.json', 'utf8'))

export class Queue extends bullmq.Queue {
  async add(name, data, options) {
    killAt('before-send', data.id)
    const job = await super.add(name, data, options)
    killAt('after-send', data.id)
    return job
  }
}

/** Calls the provider, unless it always fails for this payment. */
export async function callProvider(charge, due, name) {
  const payment = Number(name.split(':')[1])
  if (payment <= failing) throw new Error('the provider always fails for this payment')
  const status = await charge(due, name)
  killAt('after-charge', payment)
  return status
}

/** Kills the first process that reaches `point` with that point's payment. Saves its peak memory. */
export function killAt(point, payment) {
  if (payment !== kills[point] || existsSync(point)) return
  writeFileSync(point, readFileSync('/proc/self/status'))
  process.kill(process.pid, 'SIGKILL')
}
