// Schedules: three replicas fire the same timer at slightly different times, and each firing runs once.
import { setTimeout } from 'node:timers/promises'

import { Client } from 'quorlock'

import { nodes } from './nodes.mjs'

// A scheduler such as node-cron passes the planned time of each firing. This example plans three firings itself.
const start = Date.now()
const firings = [0, 100, 200].map((offsetMs) => new Date(start + offsetMs))
let runs = 0

async function replica(number) {
  const client = new Client(nodes)
  const report = client.schedule('example:schedule')
  for (const [index, due] of firings.entries()) {
    await setTimeout(Math.max(0, due - Date.now()) + Math.random() * 50)
    try {
      await report.run({ due }, () => {
        console.log(`replica ${number} runs firing ${index + 1}`)
        runs++
      })
    } catch (error) {
      // An outage during a run must not stop the timer.
      console.error(`replica ${number}: ${error.message}`)
    }
  }
  await client.close()
}

await Promise.all([1, 2, 3].map(replica))
console.log(`9 calls, ${runs} runs`)
