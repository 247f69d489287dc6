import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { after, test } from 'node:test'
import { pathToFileURL } from 'node:url'

const LOADER = resolve(__dirname, '../../loader/bundled.mjs')

const place = realpathSync(mkdtempSync(join(tmpdir(), 'quorlock-bundled-')))
after(() => {
  rmSync(place, { recursive: true })
})

function write(path: string, text: string): void {
  mkdirSync(dirname(join(place, path)), { recursive: true })
  writeFileSync(join(place, path), text)
}

/** What a program at `path`, whose bundle has version 1.0.0 of quorlock, loads: for the system `here` by default. */
function loaded(path: string, call = `packaged('here', '1.0.0')`): string {
  // The loader also searches from the executable, which `make test-versions` installs inside this clone.
  const load = `import { packaged, webassembly } from ${JSON.stringify(pathToFileURL(LOADER))}
    process.execPath = ${JSON.stringify(join(place, 'node'))}
    try { console.log(${call}) } catch (error) { console.log(error.code ?? error.message) }`
  write(path, load)
  return spawnSync(process.execPath, [join(place, path)], { encoding: 'utf8' }).stdout.trim()
}

function install(path: string, version: string): void {
  write(`${path}/@quorlock/native-here/package.json`, JSON.stringify({ version }))
  write(`${path}/@quorlock/native-here/index.js`, `module.exports = 'from ${path}'`)
}

test('a bundle loads the native package from where it runs', () => {
  install('flat/node_modules', '1.0.0')
  assert.equal(loaded('flat/out/program.mjs'), 'from flat/node_modules')
})

test('a bundle finds the native package where only quorlock may see it', () => {
  install('strict/store/node_modules', '1.0.0')
  write('strict/store/node_modules/quorlock/package.json', '{}')
  mkdirSync(join(place, 'strict/node_modules'))
  symlinkSync('../store/node_modules/quorlock', join(place, 'strict/node_modules/quorlock'))
  assert.equal(loaded('strict/program.mjs'), 'from strict/store/node_modules')
})

test('a bundle takes no native package of another version', () => {
  install('old/node_modules', '0.9.0')
  const refused = 'its version is 0.9.0, but the bundle contains quorlock 1.0.0'
  assert.equal(loaded('old/program.mjs'), refused)
})

test('a bundle without a native package says that it is missing', () => {
  assert.equal(loaded('alone/program.mjs'), 'MODULE_NOT_FOUND')
})

test('a bundle takes WebAssembly from the package only, not from a file of its own', () => {
  write('own/dist/wasm/index.js', 'module.exports = "a file of the program"')
  assert.equal(loaded('own/out/program.mjs', 'webassembly()'), 'MODULE_NOT_FOUND')
  write('own/node_modules/quorlock/package.json', '{}')
  write('own/node_modules/quorlock/dist/wasm/index.js', 'module.exports = "the engine"')
  assert.equal(loaded('own/out/program.mjs', 'webassembly()'), 'the engine')
})
