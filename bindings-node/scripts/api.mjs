// Writes the type declarations of all entry points to api/quorlock.d.ts, so that API changes show up in diffs. With
// --check, it fails if that file is out of date.
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'

const root = new URL('../', import.meta.url)
const snapshot = new URL('api/quorlock.d.ts', root)
const { exports } = JSON.parse(readFileSync(new URL('package.json', root), 'utf8'))
const entries = Object.values(exports).filter((entry) => typeof entry !== 'string')

const declarations = new Map()
function read(url) {
  if (declarations.has(url.href)) return
  const text = readFileSync(url, 'utf8')
  declarations.set(url.href, text)
  for (const [, path] of text.matchAll(/from '(\.[^']+)\.js'|import\("(\.[^"]+)\.js"\)/g)) {
    if (path !== undefined && !path.includes('native/')) read(new URL(`${path}.d.ts`, url))
  }
}
for (const entry of entries) read(new URL(entry.require.types, root))

const dist = new URL('dist/', root).href
const sections = [...declarations]
  .map(([href, text]) => [href.slice(dist.length), text])
  .sort(([a], [b]) => (a < b ? -1 : 1))
  .map(([path, text]) => `// ${path}\n${text}`)
const fresh = sections.join('\n')

if (process.argv.includes('--check')) {
  const kept = existsSync(snapshot) ? readFileSync(snapshot, 'utf8') : ''
  if (kept !== fresh) {
    console.error('api/quorlock.d.ts is out of date. Run make fix-node and review the diff.')
    process.exitCode = 1
  }
} else {
  mkdirSync(new URL('api/', root), { recursive: true })
  writeFileSync(snapshot, fresh)
}
