// Try-lock: skip a job if another process is already running it.
//
// Finding the lock held is a normal result. Failing to reach a quorum of servers is an error.
import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

// Simulate schedulers on two machines. `inspect` shows the label of the lock holder.
const [first, second] = ['scheduler 1', 'scheduler 2'].map((label) => new Client(nodes, { label }))
const job = 'example:nightly-report'

const guard = await first.mutex(job).tryAcquire()
if (guard === null) {
  console.log('another run of this example holds the lock')
} else {
  console.log('scheduler 1: starting the report')
  if ((await second.mutex(job).tryAcquire()) === null) {
    const { holder } = await second.inspect(job)
    console.log(`scheduler 2: skipping, lock is held by ${holder ?? '(none)'}`)
  } else {
    console.log('scheduler 2: ERROR: acquired a lock that is already held')
  }
  await guard.release()
  const free = await second.mutex(job).tryAcquire()
  console.log(`scheduler 2: ${free === null ? 'still held' : 'free again'}`)
}
await Promise.all([first.close(), second.close()])
