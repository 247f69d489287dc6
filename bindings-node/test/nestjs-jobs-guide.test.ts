// Compiles the two applications of docs/guides/nestjs-jobs.md with the page's command, and runs two replicas of each.
import assert from 'node:assert/strict'
import { execSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'

import { long, startServers } from 'quorlock-test-servers'

import { blocksOf, declaredName, ROOT } from './markdown.js'
import { waitUntil } from './nodes.js'

const PAGE = 'docs/guides/nestjs-jobs.md'

test(
  'the scheduler and the handler charge each invoice once',
  long('compiles and starts four applications'),
  async (t) => {
    const [server] = await startServers(1)
    const directory = mkdtempSync(join(tmpdir(), 'quorlock-nestjs-jobs-'))
    const stops: (() => Promise<unknown>)[] = []
    t.after(async () => {
      await Promise.all(stops.map((stop) => stop()))
      await server.stop()
      rmSync(directory, { recursive: true })
    })
    symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'))
    for (const block of blocksOf(PAGE)) {
      const code = block.code.replace(/\b6379\b/g, String(server.port))
      writeFileSync(join(directory, declaredName(block) ?? assert.fail()), code)
    }
    const [, compile] =
      /^npx (tsc [^`]*)/m.exec(readFileSync(join(ROOT, PAGE), 'utf8')) ?? assert.fail()
    execSync(`node_modules/.bin/${compile ?? ''}`, { cwd: directory, stdio: 'inherit' })

    let output = ''
    for (const file of ['scheduler.js', 'scheduler.js', 'handler.js', 'handler.js']) {
      const child = spawn(process.execPath, [file], {
        cwd: directory,
        stdio: ['ignore', 'pipe', 'inherit'],
      })
      const exited = once(child, 'exit')
      stops.push(() => (child.kill('SIGKILL'), exited))
      child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
    }
    const ids = (verb: string): string[] =>
      output.match(new RegExp(`(?<=${verb} invoice )\\d`, 'g')) ?? []
    await waitUntil('three invoices are charged', () => ids('charged').length >= 3, 60_000)
    const skipped = ids('skipped').length
    await waitUntil('two more ticks end', () => ids('skipped').length >= skipped + 6)
    assert.deepEqual(ids('published').sort(), ['1', '2', '3'])
    assert.deepEqual(ids('charged').sort(), ['1', '2', '3'])
  },
)
