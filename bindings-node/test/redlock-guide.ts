import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const DOCS = join(__dirname, '../../../docs')
const GUIDE = readFileSync(join(DOCS, 'guides/migrating-from-redlock.md'), 'utf8')

/** Returns the names in the first column of the guide's table of differences. */
export function documentedDifferences(): string[] {
  const section = GUIDE.split(/^## /m).find((text) => text.startsWith('Differences')) ?? ''
  return [...section.matchAll(/^\| `([\w-]+)` \|/gm)].map(([, name = '']) => name)
}
