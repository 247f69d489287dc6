import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { before, test } from 'node:test'
import { promisify } from 'node:util'

import { IS_LONG, long, startServers } from 'quorlock-test-servers'

import { TSC } from './compiler.js'
import { repeatIfPaused } from './pauses.js'

const EXAMPLES = resolve(__dirname, '../../../examples')
const run = promisify(execFile)

/** What each example says, line by line. */
const SAYS: Record<string, readonly RegExp[]> = {
  'node/01-mutex.mjs': [/^balance 100 of 100$/],
  'node/02-auto-renew.mjs': [
    /^1000 ms of work, valid for another \d+ ms$/,
    /^2000 ms of work/,
    /^3000 ms of work/,
    /^4000 ms of work/,
    /^held the lock for 4x its TTL, result: released$/,
  ],
  'node/03-try-lock.mjs': [
    /^scheduler 1: starting the report$/,
    /^scheduler 2: skipping, lock is held by .+\/node\/scheduler 1$/,
    /^scheduler 2: free again$/,
  ],
  'node/04-handoff.mjs': [
    /^publisher: sent ticket [0-9a-f]{24}$/,
    /^delivery 1: paid example:payment:42$/,
    /^delivery 2: already done$/,
  ],
  'node/05-fencing.mjs': [
    /^slow: expired$/,
    /^quick: write accepted: true$/,
    /^slow: write accepted: false$/,
    /^stored: by quick$/,
  ],
  'node/07-semaphore.mjs': [
    ...Array.from({ length: 10 }, () => /^job \d on printer [012]$/),
    /^at most 3 jobs printed concurrently$/,
    /^maintenance holds 3 printers$/,
  ],
  'node/08-multi.mjs': [/^ann 100, bob 100, total 200$/],
  'node/09-rwlock.mjs': [
    /^prices updated, readers can continue$/,
    /^net 200, gross 238, no inconsistent reads$/,
  ],
  'node/10-once.mjs': [
    /^scheduler \d writes the report$/,
    /^scheduler \d: already done$/,
    /^scheduler \d: already done$/,
    /^times written: 1$/,
    /^done: true$/,
  ],
  'node/11-leader.mjs': [
    /^replica \d leads with fencing token \d+$/,
    /^replica \d leads with fencing token \d+$/,
    /^2 replicas, 6 steps$/,
  ],
  'node/13-schedule.mjs': [
    /^replica \d runs firing 1$/,
    /^replica \d runs firing 2$/,
    /^replica \d runs firing 3$/,
    /^9 calls, 3 runs$/,
  ],
  'node/14-limits.mjs': [/^most concurrent jobs: acme [12], globex 1$/],
  'node/15-detach.mjs': [/^released the lock with its ticket$/],
  'node/16-cancel.mjs': [/^older run: cancelled, newer run: finished$/],
  'nestjs/build/06-decorator.js': [/^ann 50 bob 50$/, /^distinct fencing tokens: 10$/],
}

before(() => {
  const options = ['-p', join(EXAMPLES, 'nestjs'), ...(IS_LONG ? [] : ['--noCheck'])]
  execFileSync(process.execPath, [TSC, ...options], { stdio: 'inherit' })
})

async function says(file: string, lines: readonly RegExp[], nodes?: string): Promise<void> {
  const options = { env: { ...process.env, QUORLOCK_NODES: nodes }, timeout: 60_000 }
  const { stdout, stderr } = await run(process.execPath, [join(EXAMPLES, file)], options)
  assert.equal(stderr, '')
  const said = stdout.trimEnd().split('\n')
  assert.equal(said.length, lines.length, stdout)
  for (const [index, line] of lines.entries()) assert.match(said[index] ?? '', line)
}

for (const [file, lines] of Object.entries(SAYS)) {
  const options = file === 'node/02-auto-renew.mjs' ? long('short TTL') : {}
  test(`${file} says what it should, on an embedded node`, options, () => says(file, lines))

  test(`${file} says what it should, on three servers`, long('slow variation'), async (t) => {
    // A pause of the machine can expire a short lease.
    await repeatIfPaused(t, async () => {
      const servers = await startServers(3)
      try {
        await says(file, lines, servers.map((server) => server.url).join(','))
      } finally {
        await Promise.all(servers.map((server) => server.stop()))
      }
    })
  })
}
