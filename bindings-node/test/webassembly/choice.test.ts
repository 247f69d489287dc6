import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'

import { Client } from 'quorlock'

/** The package without its native module, as `npm install` leaves it where there is none for the system. */
let folder: string

before(() => {
  folder = mkdtempSync(join(tmpdir(), 'quorlock-webassembly-'))
  const root = dirname(require.resolve('quorlock/package.json'))
  const isNative = (path: string): boolean => path.endsWith('.node')
  for (const part of ['package.json', 'dist', 'native']) {
    cpSync(join(root, part), join(folder, part), {
      recursive: true,
      filter: (path) => !isNative(path),
    })
  }
})

after(() => {
  rmSync(folder, { recursive: true })
})

/** Takes a lock with the package in the folder; what the process said. */
function run(engine?: string): { out: string; error: string } {
  const program = `
    const { Client } = require('./dist/index.js')
    const client = new Client(['memory://choice'])
    client.mutex('a').using(() => client.health())
      .then(({ engine }) => console.log(engine))
      .finally(() => client.close())
  `
  const { QUORLOCK_ENGINE: _, ...env } = process.env
  const options = { cwd: folder, encoding: 'utf8' as const }
  const { stdout, stderr } = spawnSync(process.execPath, ['-e', program], {
    ...options,
    env: engine === undefined ? env : { ...env, QUORLOCK_ENGINE: engine },
  })
  return { out: stdout.trim(), error: stderr }
}

test('the engine is WebAssembly where there is no native module', () => {
  assert.deepEqual(run(), { out: 'webassembly', error: '' })
})

test('a native package that should be there is named in a warning', () => {
  const path = join(folder, 'package.json')
  const before = readFileSync(path, 'utf8')
  const described = JSON.parse(before) as object
  const { arch, platform } = process
  const abis = platform === 'linux' ? ['-gnu', '-musl'] : ['']
  const names = abis.map((abi) => [`@quorlock/native-${platform}-${arch}${abi}`, '1.0.0'])
  const optionalDependencies = Object.fromEntries(names) as Record<string, string>
  writeFileSync(path, JSON.stringify({ ...described, optionalDependencies }))
  const { out, error } = run()
  writeFileSync(path, before)
  assert.equal(out, 'webassembly')
  assert.match(error, /npm install @quorlock\/native-.*quorlock runs as WebAssembly/)
})

test('QUORLOCK_ENGINE decides', async () => {
  assert.match(run('native').error, /quorlock has no package for/)
  assert.match(run('wasm').error, /QUORLOCK_ENGINE must be native or webassembly/)
  assert.equal(run('webassembly').out, 'webassembly')
  assert.equal(run(' WebAssembly\r').out, 'webassembly')
  const client = new Client(['memory://choice'])
  const { engine } = await client.health()
  await client.close()
  assert.equal(engine, 'webassembly', 'all of these tests run on it')
})
