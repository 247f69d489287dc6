// TLS in front of test servers, with an authority that lasts as long as the test file.
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after } from 'node:test'
import { createServer, type Server as TlsServer, type TlsOptions } from 'node:tls'

import type { Server } from 'quorlock-test-servers'

const folder = mkdtempSync(join(tmpdir(), 'quorlock-tls-'))
const fronts: TlsServer[] = []

export const pem = (name: string): string => readFileSync(join(folder, name), 'utf8')

export function openssl(...words: string[]): void {
  execFileSync('openssl', words, { cwd: folder, stdio: 'ignore' })
}

/** Makes an authority, and a certificate of it for `localhost` and `127.0.0.1`. */
export function certify(): void {
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-keyout']
  openssl('req', '-x509', ...key, 'ca.key', '-out', 'ca.pem', '-subj', '/CN=Test')
  openssl('req', ...key, 'own.key', '-out', 'own.csr', '-subj', '/CN=localhost')
  writeFileSync(join(folder, 'names'), 'subjectAltName=DNS:localhost,IP:127.0.0.1\n')
  const by = ['-CA', 'ca.pem', '-CAkey', 'ca.key', '-CAcreateserial', '-extfile', 'names']
  openssl('x509', '-req', '-in', 'own.csr', ...by, '-out', 'own.pem')
}

/** Stands before the server and speaks TLS; its port. */
export async function front(server: Server, options: TlsOptions = {}): Promise<number> {
  const { hostname, port } = new URL(server.url)
  const identity = { key: pem('own.key'), cert: pem('own.pem') }
  const listening = createServer({ ...identity, ...options }, (socket) => {
    const upstream = connect(Number(port), hostname)
    const end = (): void => {
      socket.destroy()
      upstream.destroy()
    }
    socket.on('error', end).pipe(upstream).on('error', end).pipe(socket)
  })
  fronts.push(listening)
  await new Promise<void>((resolve) => listening.listen(0, '127.0.0.1', resolve))
  return (listening.address() as AddressInfo).port
}

after(() => {
  for (const one of fronts) one.close()
  rmSync(folder, { recursive: true })
})
