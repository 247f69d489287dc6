import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'

import { later } from './nodes.js'
import { repeatIfPaused } from './pauses.js'

/** Runs rounds of which the first `failures` fail, with a watcher that always reports `pauseMs`. */
async function play(pauseMs: number, failures: number): Promise<object> {
  let [rounds, repeats] = [0, 0]
  const diagnostic = (line: string): void => {
    if (line.startsWith('REPEAT order: Error: wrong')) repeats++
  }
  const passed = await repeatIfPaused(
    { name: 'order', diagnostic },
    () => (++rounds > failures ? Promise.resolve() : Promise.reject(new Error('wrong'))),
    () => Promise.resolve(() => Promise.resolve(pauseMs)),
  ).then(
    () => true,
    () => false,
  )
  return { passed, rounds, repeats }
}

test('a wrong result without a pause fails in the first round', async () => {
  assert.deepEqual(await play(199, 1), { passed: false, rounds: 1, repeats: 0 })
})

test('repeats after a pause are reported and limited', async () => {
  assert.deepEqual(await play(200, 0), { passed: true, rounds: 1, repeats: 0 })
  assert.deepEqual(await play(200, 2), { passed: true, rounds: 3, repeats: 2 })
  assert.deepEqual(await play(200, Infinity), { passed: false, rounds: 8, repeats: 7 })
})

test('the watcher measures a real pause of its process', async () => {
  const script = `
    require(${JSON.stringify(join(__dirname, 'pauses.js'))}).watchPauses().then((stop) => {
      process.stdin.on('end', async () => console.error(await stop())).resume()
      console.log('ready')
    })
  `
  const child = spawn(process.execPath, ['-e', script])
  await once(child.stdout, 'data')
  child.kill('SIGSTOP')
  await later(500)
  child.kill('SIGCONT')
  child.stdin.end()
  const printed = await text(child.stderr)
  assert.ok(Number.parseFloat(printed) >= 200, printed)
})
