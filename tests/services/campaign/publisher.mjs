// Gives the campaign access to the BullMQ queue. Each input line is a job, "promote" or "count", in JSON.
import { createInterface } from 'node:readline'
import { Queue } from 'bullmq'

const queue = new Queue('payments', {
  connection: { url: process.env.QUEUE },
  defaultJobOptions: { attempts: 1000, backoff: 100, removeOnComplete: true },
})
console.log(JSON.stringify({ e: 'ready' }))

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line)
  if (request === 'promote') {
    await queue.promoteJobs()
  } else if (request === 'count') {
    const jobs = await queue.getJobCountByTypes(
      'waiting',
      'prioritized',
      'delayed',
      'active',
      'failed',
    )
    console.log(JSON.stringify({ e: 'counted', jobs }))
  } else {
    await queue.add('debit', request)
  }
}
await queue.close()
