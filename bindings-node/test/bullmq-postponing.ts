/** A sandboxed processor that delays its job once, and returns without throwing `DelayedError`. */
import { Client } from 'quorlock'
import { lockedProcessor } from 'quorlock/bullmq'

const client = new Client([process.env.QUORLOCK_SANDBOX_NODE ?? ''])

export default lockedProcessor<{ isPostponed?: boolean }, string>(client, async (job) => {
  if (job.data.isPostponed === true) return 'paid'
  await job.updateData({ ...job.data, isPostponed: true })
  await job.moveToDelayed(Date.now())
  return 'postponed'
})
