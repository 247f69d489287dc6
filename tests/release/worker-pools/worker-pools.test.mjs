// In these programs, only worker threads load the package. Node.js then initializes the addon on a thread that exits
// before the process does, and tries to unload the addon when the last such thread exits.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { test } from 'node:test'

import servers from '../../support/node/index.js'

const JOBS = 6

/** For each tool: the source of a job file, and the arguments of `node` that run each of `files` in a new thread. */
const TOOLS = {
  'plain workers': {
    source: 'await job()',
    args: (files, threads) =>
      forEachFile(files, threads, `await events.once(new worker_threads.Worker(file), 'exit')`),
  },
  Piscina: {
    source: 'export default job',
    args: (files, threads) =>
      forEachFile(
        files,
        threads,
        `const pool = new (require('piscina'))({ filename: file, maxThreads: 1 })
        await pool.run()
        await pool.destroy()`,
      ),
  },
  AVA: {
    source: `import test from 'ava'\ntest('job', (t) => t.notThrowsAsync(job))`,
    args: (files, threads) => [
      'node_modules/.bin/ava',
      `--concurrency=${threads}`,
      '--timeout=1m',
      ...files,
    ],
  },
  'vitest --pool=threads': {
    source: `import { test } from 'vitest'\ntest('job', () => job(), 60_000)`,
    args: (files, threads) => [
      'node_modules/.bin/vitest',
      'run',
      '--pool=threads',
      `--maxWorkers=${threads}`,
      ...files,
    ],
  },
}

/** Returns the arguments for a program that runs `body` for each `file`, up to `threads` at a time. */
function forEachFile(files, threads, body) {
  const program = `
    const files = ${JSON.stringify(files)}.values()
    Array.from({ length: ${threads} }, async () => { for (const file of files) { ${body} } })`
  return ['-e', program]
}

for (const [tool, { source, args }] of Object.entries(TOOLS)) {
  for (const threads of [1, 3]) {
    test(`${tool}: ${JOBS} threads acquire a lock, ${threads} at a time`, async (t) => {
      const [server] = await servers.startServers(1)
      t.after(() => server.stop())
      const directory = resolve(mkdtempSync('jobs-'))
      const files = Array.from({ length: JOBS }, (_, index) => `${directory}/${index}.spec.mjs`)
      for (const file of files) writeFileSync(file, `import job from '../job.mjs'\n${source}\n`)
      const env = { ...process.env, NODE_URL: server.url, THREADS_FILE: `${directory}/threads` }

      const options = { env, encoding: 'utf8', timeout: 120_000 }
      const { status, signal, stdout, stderr } = spawnSync(
        process.execPath,
        args(files, threads),
        options,
      )

      assert.equal(status, 0, `exited with ${signal ?? status}\n${stdout}${stderr}`)
      assert.equal(new Set(readFileSync(env.THREADS_FILE, 'utf8').trim().split('\n')).size, JOBS)
    })
  }
}
