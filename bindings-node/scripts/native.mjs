// Copies the addon that cargo built, its loader and its type declarations into native/. Usage: `native.mjs [PROFILE]`.
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

import { generateTypeDef } from '@napi-rs/cli'

const root = new URL('../', import.meta.url)
const profile = process.argv[2] ?? 'debug'

// Query cargo, because the user may have configured a different target directory.
const metadata = ['metadata', '--format-version=1', '--no-deps', '--offline']
const described = execFileSync('cargo', metadata, { cwd: root, encoding: 'utf8', maxBuffer: 1e8 })
const built = JSON.parse(described).target_directory
const library =
  { darwin: 'libquorlock_node.dylib', win32: 'quorlock_node.dll' }[process.platform] ??
  'libquorlock_node.so'

const { dts } = await generateTypeDef({
  typeDefDir: fileURLToPath(new URL('../target/node-types/', root)),
  constEnum: false,
  cwd: fileURLToPath(root),
})
const native = new URL('native/', root)
mkdirSync(native, { recursive: true })

/**
 * Replaces a file in native/ if its content changed, so that make can skip the TypeScript build otherwise.
 * Overwriting an addon in place would crash running processes, and invalidate its cached signature on macOS.
 */
function update(name, content, mode) {
  const file = fileURLToPath(new URL(name, native))
  if (existsSync(file) && readFileSync(file).equals(content)) return
  writeFileSync(`${file}.part`, content, { mode })
  renameSync(`${file}.part`, file)
}

update('index.d.ts', Buffer.from(dts), 0o644)
cpSync(new URL('loader/', root), native, { recursive: true })
update('quorlock.node', readFileSync(`${built}/${profile}/${library}`), 0o755)
