import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { test } from 'node:test'
import { compileFunction } from 'node:vm'

import { Client, NotHeldError } from 'quorlock'

import { memory } from './nodes.js'

const BINDING = resolve(__dirname, '../..')
const DOCUMENTS = ['README.md', '../examples/payments/README.md']

/** What the reader has already: the examples do not say where it is from. */
const GIVEN = `
import { Injectable, Module } from '@nestjs/common'
import { Worker, type Queue } from 'bullmq'
import type * as quorlock from 'quorlock'
interface Order { id: string }
interface Receipt { sum: number }
interface Rate { rate: number }
interface Price { price: number }
declare class ConfigService { getOrThrow(name: string): string }
declare const client: quorlock.Client, locks: quorlock.Client
declare const queue: Queue & { send(job: object): Promise<void> }
declare const order: Order, id: string, job: { ticket: string }
declare const app: { post(path: string, work: (request: any, response: any) => unknown): void }
declare const server: import('node:http').Server
declare const invoice: any, bank: any, store: any, work: any, connection: any
`

/** A block as a module: its imports, and the rest inside a function, where it may return. */
function moduleOf(block: string): string {
  const lines = block.replaceAll('…', "throw new Error('left out')").split('\n')
  const isImport = (line: string): boolean => line.trimStart().startsWith('import ')
  const body = lines.filter((line) => !isImport(line)).map((line) => line.replace(/^export /, ''))
  return [GIVEN, ...lines.filter(isImport), 'export async function example() {', ...body, '}'].join(
    '\n',
  )
}

/** The block of `document` that hands a lock over, as functions of what it uses: one for each of its parts. */
function handOver(document: string): ((given: object) => Promise<unknown>)[] {
  const text = readFileSync(join(BINDING, document), 'utf8')
  const blocks = [...text.matchAll(/^```ts\n(.*?)^```/gms)].map(([, block = '']) => block)
  const [block = ''] = blocks.filter((one) => one.includes('guard.detach('))
  return block.split('// In the worker').map((part, index) => {
    const body = index === 0 ? part : `//${part}`
    const names = ['client', 'locks', 'queue', 'order', 'id', 'job', 'work']
    const run = compileFunction(`return (async () => {${body}})()`, names) as (
      ...values: unknown[]
    ) => Promise<unknown>
    return (given) => run(...names.map((name) => Reflect.get(given, name) as unknown))
  })
}

test('the hand-over in the documents loses no job when the queue or the work fails', async () => {
  for (const document of ['README.md', '../examples/payments/README.md']) {
    const client = new Client(memory())
    const jobs: { ticket: string }[] = []
    let isDown = true
    const send = (...job: unknown[]): Promise<void> => {
      if (isDown) return Promise.reject(new Error('the queue is down'))
      jobs.push(job.at(-1) as { ticket: string })
      return Promise.resolve()
    }
    const given = { client, locks: client, queue: { send, add: send }, order: {}, id: '42' }
    const [schedule, deliver] = handOver(document)
    assert.ok(schedule)
    await assert.rejects(schedule(given), /the queue is down/)
    isDown = false
    await schedule(given)
    await schedule(given)
    assert.equal(jobs.length, 1, 'the second try is scheduled, the third was already')
    if (deliver === undefined) continue
    let works = 0
    const work = (): void => {
      if (++works === 1) throw new Error('the bank is down')
    }
    const [job] = jobs
    await assert.rejects(deliver({ client, job, work }), /the bank is down/)
    await deliver({ client, job, work })
    const isSpent = (error: unknown): boolean =>
      error instanceof NotHeldError && error.ticketState === 'spent'
    await assert.rejects(deliver({ client, job, work }), isSpent)
    assert.equal(works, 2)
  }
})

test('the TypeScript in the documents compiles', () => {
  const folder = join(BINDING, 'build/documents')
  rmSync(folder, { recursive: true, force: true })
  mkdirSync(folder, { recursive: true })
  const blocks = DOCUMENTS.flatMap((document) => {
    const text = readFileSync(join(BINDING, document), 'utf8')
    return [...text.matchAll(/^ *```ts\n(.*?)^ *```/gms)].map(([, block = '']) => block)
  })
  assert.ok(blocks.length > 5, `only ${blocks.length} blocks`)
  for (const [index, block] of blocks.entries()) {
    writeFileSync(join(folder, `block-${index}.ts`), moduleOf(block))
  }
  const compilerOptions = {
    rootDir: '.',
    noEmit: true,
    incremental: false,
    noUnusedLocals: false,
    noUnusedParameters: false,
  }
  const project = { extends: '../../tsconfig.json', compilerOptions, include: ['*.ts'] }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(project))
  const tsc = createRequire(__filename).resolve('typescript/bin/tsc')
  const { stdout, status } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  assert.equal(status, 0, stdout)
})
