// The Node.js version of task_faults.py.

import { appendFileSync, existsSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

function record(...words) {
  appendFileSync('events', `${[process.pid, ...words].join(' ')}\n`)
}

function dieOnce(point) {
  try {
    writeFileSync(point, '', { flag: 'wx' })
  } catch (error) {
    if (error.code === 'EEXIST') return
    throw error
  }
  record('killed')
  process.kill(process.pid, 'SIGKILL')
}

export async function work() {
  await sleep(300)
  dieOnce('during-work')
}

export function report(...words) {
  record(...words)
  if (words[0].startsWith('finished')) dieOnce('after-work')
}

export async function pause() {
  while (existsSync('pause')) {
    record('paused')
    await sleep(50)
  }
}
