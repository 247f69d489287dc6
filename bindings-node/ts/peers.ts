/**
 * Checks the version of an optional peer dependency when its integration is imported.
 *
 * package.json accepts every version, because npm rejects an installation if even an optional peer is out of range.
 */
import modules from 'node:module'

import { ConfigError } from './errors.js'

/** The oldest supported version of each optional peer dependency. */
export const OLDEST_PEERS = {
  '@nestjs/bullmq': '10.0.0',
  '@nestjs/common': '10.0.0',
  '@nestjs/core': '10.0.0',
  '@opentelemetry/api': '1.7.0',
  bullmq: '5.0.0',
  'prom-client': '15.0.0',
} as const

/**
 * Warns if the installed version of `name` is older than the oldest supported version. Such a version may still work.
 *
 * @param required exports of the peer that old versions lack. Unlike the version, they can be checked in a bundle.
 * @throws {ConfigError} if the version is too old and one of `required` is missing
 */
export function checkPeer(name: keyof typeof OLDEST_PEERS, ...required: unknown[]): void {
  const oldest = OLDEST_PEERS[name]
  const version = installedVersion(name)
  const message =
    `Quorlock supports ${name} ${oldest} or later, but ${version ?? 'an older version'} is installed. ` +
    `Upgrade ${name}.`
  const lacksExport = required.includes(undefined)
  const isOld = version !== undefined && version.localeCompare(oldest, 'en', { numeric: true }) < 0
  // A missing export alone is not an error, because unit tests replace peers with partial mocks.
  if (isOld && lacksExport) throw new ConfigError(message)
  if (isOld || (version === undefined && lacksExport)) {
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_UNSUPPORTED_VERSION' })
  }
}

/** Returns `undefined` if the package exists only in a bundle, or does not export its package.json. */
function installedVersion(name: string): string | undefined {
  try {
    // Bundlers do not follow calls to a function that `createRequire` returned.
    const manifest: unknown = modules.createRequire(__filename)(`${name}/package.json`)
    return (manifest as { version?: string }).version
  } catch {
    return undefined
  }
}
