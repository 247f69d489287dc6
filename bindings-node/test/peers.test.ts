import assert from 'node:assert/strict'
import { spawnSync, type SpawnSyncReturns } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { test } from 'node:test'

const BINDING = resolve(__dirname, '../..')

function run(script: string): SpawnSyncReturns<string> {
  const options = { cwd: BINDING, encoding: 'utf8', timeout: 60_000 } as const
  return spawnSync(process.execPath, ['-e', script], options)
}

test('every peer is optional, accepts any version and has an oldest supported version', () => {
  const manifest = JSON.parse(readFileSync(resolve(BINDING, 'package.json'), 'utf8')) as {
    peerDependencies: object
    peerDependenciesMeta: object
  }
  const { stdout } = run(`console.log(...Object.keys(require('./dist/peers.js').OLDEST_PEERS))`)
  const names = stdout.trim().split(' ')
  const each = (value: unknown): object => Object.fromEntries(names.map((name) => [name, value]))
  assert.deepEqual(manifest.peerDependencies, each('*'))
  assert.deepEqual(manifest.peerDependenciesMeta, each({ optional: true }))
})

test('importing an integration warns only about peers that are too old', () => {
  const { status, stderr } = run(`
    require('@nestjs/bullmq/package.json').version = '1.1.0'
    require('@nestjs/common/package.json').version = '9.4.3'
    require('@nestjs/core/package.json').version = '100.0.0-beta.1'
    require('bullmq/package.json').version = '4.18.3'
    require('prom-client/package.json').version = '14.2.0'
    for (const name of ['nestjs-bullmq', 'nestjs', 'bullmq', 'prometheus', 'opentelemetry']) {
      require('quorlock/' + name)
    }
  `)
  assert.equal(status, 0, stderr)
  const warned = [...stderr.matchAll(/UNSUPPORTED_VERSION.* supports (\S+) .* but (\S+)/g)]
  assert.deepEqual(warned.map((match) => match.slice(1).join(' ')).sort(), [
    '@nestjs/bullmq 1.1.0',
    '@nestjs/common 9.4.3',
    'bullmq 4.18.3',
    'prom-client 14.2.0',
  ])
})

test('importing an integration fails if an old peer lacks a required export', () => {
  const { status, stderr } = run(`
    require('bullmq/package.json').version = '1.0.0'
    require.cache[require.resolve('bullmq')] = { loaded: true, exports: {} }
    require('quorlock/bullmq')
  `)
  assert.equal(status, 1)
  assert.match(stderr, /ConfigError: Quorlock supports bullmq [\d.]+ or later, but 1\.0\.0/)
})

test('an integration can be imported while its peer is mocked', () => {
  const { status, stderr } = run(`
    for (const name of ['bullmq', '@opentelemetry/api']) {
      require.cache[require.resolve(name)] = { loaded: true, exports: {} }
    }
    require('quorlock/bullmq')
    require('quorlock/opentelemetry')
  `)
  assert.equal(status, 0, stderr)
  assert.doesNotMatch(stderr, /supports bullmq/)
  // This package does not export its version, so the mock looks like an old version in a bundle.
  assert.match(stderr, /UNSUPPORTED_VERSION.* supports @opentelemetry/)
})
