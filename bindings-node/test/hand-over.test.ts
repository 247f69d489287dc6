/** Runs the documented hand-over of a lock to a job, with a queue and a job that fail once. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compileFunction } from 'node:vm'

import { Client, NotHeldError } from 'quorlock'

import { blocksOf } from './markdown.js'
import { memory } from './nodes.js'

/** The block of `document` that hands a lock over, as functions of what it uses: one for each of its parts. */
function handOver(document: string): ((given: object) => Promise<unknown>)[] {
  const blocks = blocksOf(document).map((block) => block.code)
  const [block = ''] = blocks.filter((one) => one.includes('guard.detach('))
  return block.split('// In the worker').map((part, index) => {
    const body = index === 0 ? part : `//${part}`
    const names = ['client', 'locks', 'queue', 'order', 'id', 'job', 'work']
    const run = compileFunction(`return (async () => {${body}})()`, names) as (
      ...values: unknown[]
    ) => Promise<unknown>
    return (given) => run(...names.map((name) => Reflect.get(given, name) as unknown))
  })
}

test('the hand-over in the documents loses no job when the queue or the work fails', async () => {
  for (const document of ['bindings-node/README.md', 'examples/payments/README.md']) {
    const client = new Client(memory())
    const jobs: { ticket: string }[] = []
    let isDown = true
    const send = (...job: unknown[]): Promise<void> => {
      if (isDown) return Promise.reject(new Error('the queue is down'))
      jobs.push(job.at(-1) as { ticket: string })
      return Promise.resolve()
    }
    const given = { client, locks: client, queue: { send, add: send }, order: {}, id: '42' }
    const [schedule, deliver] = handOver(document)
    assert.ok(schedule)
    await assert.rejects(schedule(given), /the queue is down/)
    isDown = false
    await schedule(given)
    await schedule(given)
    assert.equal(jobs.length, 1, 'the second try is scheduled, the third was already')
    if (deliver === undefined) continue
    let works = 0
    const work = (): void => {
      if (++works === 1) throw new Error('the bank is down')
    }
    const [job] = jobs
    await assert.rejects(deliver({ client, job, work }), /the bank is down/)
    await deliver({ client, job, work })
    const isSpent = (error: unknown): boolean =>
      error instanceof NotHeldError && error.ticketState === 'spent'
    await assert.rejects(deliver({ client, job, work }), isSpent)
    assert.equal(works, 2)
  }
})
