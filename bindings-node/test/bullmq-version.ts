import { createRequire } from 'node:module'

const { version } = createRequire(__filename)('bullmq/package.json') as { version: string }

/** Returns true if the installed BullMQ is `oldest` or later. `make test-oldest` installs an old version. */
export function hasBullmq(oldest: string): boolean {
  return version.localeCompare(oldest, 'en', { numeric: true }) >= 0
}
