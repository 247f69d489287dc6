import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, before, test } from 'node:test'

import { Client, QuorlockError, type ClientOptions } from 'quorlock'
import { startServers, type Server } from 'quorlock-test-servers'

import { certify, front, openssl, pem } from './fronts.js'

let server: Server

/** Takes a lock; why it cannot, if so. */
async function lock(url: string, options: ClientOptions): Promise<string> {
  const client = new Client([url], options)
  try {
    const guard = await client.mutex('tls').acquire({ waitMs: 2_000 })
    await guard.release()
    return ''
  } catch (error) {
    assert.ok(error instanceof QuorlockError)
    return error.message
  } finally {
    await client.close()
  }
}

before(async () => {
  certify()
  ;[server] = await startServers(1)
})

after(() => server.stop())

test('a server is believed by its authority, its name, or not at all', async () => {
  const port = await front(server)
  const tlsCaPem = pem('ca.pem')
  assert.equal(await lock(`rediss://127.0.0.1:${port}`, { tlsCaPem }), '')
  assert.equal(await lock(`rediss://localhost:${port}`, { tlsCaPem }), '')
  assert.equal(await lock(`rediss://127.0.0.1:${port}`, { tlsVerify: false }), '')
  assert.match(await lock(`rediss://127.0.0.1:${port}`, {}), /Set tlsCaPem to the CA's certificate/)
  assert.match(await lock(`redis://127.0.0.1:${port}`, {}), /begin the URL with rediss:/)
})

test('a server that asks for a certificate gets the right one, or the error says so', async () => {
  const port = await front(server, {
    requestCert: true,
    rejectUnauthorized: true,
    ca: pem('ca.pem'),
  })
  const url = `rediss://127.0.0.1:${port}`
  const tlsCaPem = pem('ca.pem')
  const own = { tlsCaPem, tlsCertPem: pem('own.pem'), tlsKeyPem: pem('own.key') }
  assert.equal(await lock(url, own), '')
  assert.match(await lock(url, { tlsCaPem }), /set tlsCertPem and tlsKeyPem/)
  assert.throws(
    () => new Client([url], { ...own, tlsKeyPem: pem('ca.key') }),
    /tlsKeyPem: is not the key of the first certificate in tlsCertPem/,
  )
  // OpenSSL reads this certificate, and refuses to use it.
  const short = ['-newkey', 'rsa:512', '-nodes', '-keyout', 'short.key', '-out', 'short.pem']
  openssl('req', '-x509', ...short, '-subj', '/CN=Short')
  assert.throws(
    () => new Client([url], { ...own, tlsCertPem: pem('short.pem'), tlsKeyPem: pem('short.key') }),
    /tlsCertPem: /,
  )
})

test('a refusal is understood whichever OpenSSL tells of it', () => {
  const { tlsFailureOf } = createRequire(require.resolve('quorlock'))(
    './wasm/socket-errors.js',
  ) as {
    tlsFailureOf: (error: { code: string }) => string
  }
  for (const by of ['SSLV3', 'SSL/TLS']) {
    const code = `ERR_SSL_${by}_ALERT_BAD_CERTIFICATE`
    assert.equal(tlsFailureOf({ code }), 'certificate not accepted')
  }
})
