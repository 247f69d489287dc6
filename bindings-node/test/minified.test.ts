/** Renames classes as a minifier does. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { resolve } from 'node:path'
import { test } from 'node:test'
import { compileFunction } from 'node:vm'

import { WorkerHost } from '@nestjs/bullmq'
import { Test } from '@nestjs/testing'
import { DelayedError, WaitingChildrenError } from 'bullmq'
import { QuorlockModule } from 'quorlock/nestjs'

import { memory } from './nodes.js'

const ERRORS = resolve(__dirname, '../../dist/errors.js')
const load = createRequire(ERRORS)

test('errors keep their names', () => {
  const names: string[] = []
  const source = readFileSync(ERRORS, 'utf8').replace(/^class (\w+)/gm, (_, name: string) => {
    names.push(name)
    return `const ${name} = class minified`
  })
  const classes: Record<string, new () => Error> = {}
  compileFunction(source, ['exports', 'require']).call(undefined, classes, load)
  assert.ok(names.includes('LockTimeoutError'))
  for (const name of names) assert.equal(new (classes[name] ?? Error)().name, name)
})

test('the errors with which BullMQ requeues a job are recognized', () => {
  const { isOrdinaryError } = load('./bullmq/retry.js') as {
    isOrdinaryError: (error: Error) => boolean
  }
  for (const error of [new DelayedError(), new WaitingChildrenError()]) {
    error.name = 'minified'
    assert.equal(isOrdinaryError(error), false)
  }
})

test('a NestJS shutdown closes the worker of a WorkerHost', async (t) => {
  Object.defineProperty(WorkerHost, 'name', { value: 'minified' })
  class Host extends WorkerHost {
    process = (): Promise<void> => Promise.resolve()
  }
  const imports = [QuorlockModule.forRoot({ nodes: memory() })]
  const app = await Test.createTestingModule({ imports, providers: [Host] }).compile()
  await app.init()
  const close = t.mock.fn(() => Promise.resolve())
  // Without the hook of WorkerHost, only Quorlock closes the worker.
  Object.assign(app.get(Host), {
    _worker: { close, getNextJob: t.mock.fn() },
    onApplicationShutdown: undefined,
  })
  await app.close()
  assert.ok(close.mock.callCount() > 0)
})
