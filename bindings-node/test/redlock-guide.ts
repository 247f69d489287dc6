import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** The text of the migration guide for redlock. */
export const GUIDE = readFileSync(
  join(__dirname, '../../../docs/guides/migrating-from-redlock.md'),
  'utf8',
)

/** Returns the names in the first column of the guide's table of differences. */
export function documentedDifferences(): string[] {
  const section = GUIDE.split(/^## /m).find((text) => text.startsWith('Differences')) ?? ''
  return [...section.matchAll(/^\| `([\w-]+)` \|/gm)].map(([, name = '']) => name)
}
