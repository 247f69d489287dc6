/** The certificate authorities (CAs) that the WebAssembly engine trusts in Node.js. They match the native engine's. */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import process from 'node:process'
import tls from 'node:tls'

import { excerpt } from '../excerpt.js'

/** The CA bundles of Debian, Red Hat, SUSE, and Alpine or macOS. */
const SYSTEM_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
]

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

/** Creating a context parses every CA and blocks the event loop, so the last context is reused. */
let last: { readonly key: string; readonly context: tls.SecureContext } | undefined

/** Returns a context for `options` that trusts Node's CAs, the machine's CAs and `ca`. */
export function secureContextOf(
  options: tls.SecureContextOptions,
  ca: string | null,
): tls.SecureContext {
  const { SSL_CERT_FILE = '', SSL_CERT_DIR = '', NODE_EXTRA_CA_CERTS = '' } = process.env
  const variables = [SSL_CERT_FILE, SSL_CERT_DIR, NODE_EXTRA_CA_CERTS]
  const key = JSON.stringify([options.cert, options.key, ca, variables])
  if (last?.key !== key) {
    const all = new Set([
      ...nodeCertificates('default'),
      // As in OpenSSL, the system's store is replaced only if both variables are set.
      ...(SSL_CERT_FILE !== '' && SSL_CERT_DIR !== '' ? [] : systemCertificates()),
      ...read('SSL_CERT_FILE', SSL_CERT_FILE, readBundle),
      ...SSL_CERT_DIR.split(delimiter).flatMap((path) => read('SSL_CERT_DIR', path, readDirectory)),
      ...read('NODE_EXTRA_CA_CERTS', NODE_EXTRA_CA_CERTS, readBundle),
      ...(ca === null ? [] : [ca]),
    ])
    last = { key, context: tls.createSecureContext({ ...options, ca: [...all] }) }
  }
  return last.context
}

/** Returns a store of Node.js. Versions before 22.15 expose only the bundled roots. */
function nodeCertificates(store: 'default' | 'system'): readonly string[] {
  const { getCACertificates } = tls as { getCACertificates?: (store: string) => string[] }
  return getCACertificates?.(store) ?? tls.rootCertificates
}

/** Returns the operating system's store. A missing store is not an error: many containers have none. */
function systemCertificates(): readonly string[] {
  try {
    const bundle = SYSTEM_BUNDLES.find((path) => existsSync(path))
    return bundle === undefined ? nodeCertificates('system') : readCertificates(bundle)
  } catch {
    return []
  }
}

/** Returns the certificates at `path`, or none after a warning. */
function read(variable: string, path: string, reader: (path: string) => string[]): string[] {
  try {
    return path === '' ? [] : reader(path)
  } catch (error) {
    // A value with PEM text instead of a path may contain a private key.
    const message = path.includes('-----')
      ? `${variable} must be a path, not PEM text`
      : `cannot use "${excerpt(path)}" from ${variable}: ${excerpt((error as Error).message)}`
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_WEAK_LOCKS' })
    return []
  }
}

function readCertificates(path: string): string[] {
  return readFileSync(path, 'latin1').match(CERTIFICATE) ?? []
}

function readBundle(path: string): string[] {
  const certificates = readCertificates(path)
  if (certificates.length === 0) throw new Error('it contains no PEM certificate')
  return certificates
}

function readDirectory(directory: string): string[] {
  return readdirSync(directory)
    .map((name) => join(directory, name))
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile() === true)
    .flatMap((path) => read('SSL_CERT_DIR', path, readCertificates))
}
