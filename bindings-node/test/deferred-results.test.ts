import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { spawn, type ChildProcess } from 'node:child_process'
import { once as eventOf } from 'node:events'
import { createReadStream, createWriteStream, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, get, IncomingMessage, request as post, type ServerResponse } from 'node:http'
import { Socket, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { createGzip } from 'node:zlib'

import { StreamableFile } from '@nestjs/common'
import { Client, LeaseLostError, NotHeldError, type Guard } from 'quorlock'
import { from, lastValueFrom, reduce, type Observable } from 'rxjs'

import { later, memory } from './nodes.js'

/** Says at each step whether the lock is held there. */
async function* told(guard: Guard): AsyncGenerator<string> {
  for (let step = 0; step < 3; step++) {
    await later(2)
    yield guard.isHeld ? 'held ' : 'free '
  }
}

function* toldAtOnce(guard: Guard): Generator<string> {
  for (let step = 0; step < 3; step++) yield guard.isHeld ? 'held ' : 'free '
}

/** Resolves once nobody has the lock. */
async function isFree(client: Client, name: string, waitMs = 5_000): Promise<void> {
  const guard = await client.mutex(name).acquire({ waitMs })
  await guard.release()
}

const HELD = 'held held held '

test('what is read later is read under the lock, which is free after that', async () => {
  const client = new Client(memory())
  const kinds: Record<string, [(guard: Guard) => unknown, (result: never) => Promise<string>]> = {
    'an async generator': [told, text],
    'a generator': [toldAtOnce, (words: Iterable<string>) => Promise.resolve([...words].join(''))],
    'an iterator of its own': [
      (guard) => {
        const words = told(guard)
        return { next: () => words.next(), [Symbol.asyncIterator]: own }
      },
      text,
    ],
    'an async iterable': [(guard) => ({ [Symbol.asyncIterator]: () => told(guard) }), text],
    'an Observable': [
      (guard) => from(told(guard)),
      (words: Observable<string>) => lastValueFrom(words.pipe(reduce((all, word) => all + word))),
    ],
    'a stream': [(guard) => Readable.from(told(guard)), text],
    'a transform': [
      (guard) => Readable.from(told(guard)).pipe(createGzip()),
      async (zipped: Readable) => {
        const chunks = await zipped.toArray()
        return new Response(
          new Blob(chunks as Buffer<ArrayBuffer>[]).stream().pipeThrough(unzip()),
        ).text()
      },
    ],
    'a web stream': [(guard) => Readable.toWeb(Readable.from(told(guard))), text],
    'a response': [(guard) => answer(guard), (response: Response) => response.text()],
    'the body of a response': [(guard) => answer(guard).body, text],
    'a file of NestJS': [
      (guard) => new StreamableFile(Readable.from(told(guard), { objectMode: false })),
      (file: StreamableFile) => text(file.getStream()),
    ],
  }
  for (const [kind, [work, read]] of Object.entries(kinds)) {
    const locks = [client.mutex(kind), client.semaphore(kind, 1), client.rwlock(kind).write()]
    for (const lock of locks) {
      const result = await lock.using(work)
      assert.equal(await lock.tryAcquire(), null, `${kind}: free before it was read`)
      assert.equal(await read(result as never), HELD, kind)
      const next = await lock.acquire({ waitMs: 5_000 })
      await next.release()
    }
  }
  await client.close()
})

function own<T>(this: T): T {
  return this
}

function unzip(): DecompressionStream {
  return new DecompressionStream('gzip')
}

function answer(guard: Guard): Response {
  const encoded = Readable.from(told(guard)).map((word: string) => Buffer.from(word))
  return new Response(Readable.toWeb(encoded) as ReadableStream)
}

test('who stops reading gives the lock back', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  let isCleanedUp = false
  for await (const word of await mutex.using(async function* (guard) {
    try {
      yield* told(guard)
    } finally {
      isCleanedUp = true
    }
  })) {
    assert.equal(word, 'held ')
    break
  }
  assert.ok(isCleanedUp)
  await isFree(client, 'a')

  const stream = await mutex.using((guard) => Readable.from(told(guard)))
  stream.destroy()
  await isFree(client, 'a')

  const response = await mutex.using(answer)
  await response.body?.cancel()
  await isFree(client, 'a')

  const failing = await mutex.using(async function* () {
    yield 1
    await later(1)
    throw new RangeError('mine')
  })
  await assert.rejects(async () => {
    for await (const step of failing) assert.equal(step, 1)
  }, RangeError)
  await isFree(client, 'a')
})

test('whoever reads is told of a lock that was lost', async () => {
  const client = new Client(memory())
  const isLost = (error: unknown): boolean => error instanceof LeaseLostError

  let thrown: unknown
  const words = await client.mutex('a').using(async function* () {
    try {
      for (;;) {
        await later(5)
        yield
      }
    } catch (error) {
      thrown = error
      throw error
    }
  })
  await assert.rejects(async () => {
    for await (const word of words) {
      assert.equal(word, undefined)
      await client.simulateLoss('a')
    }
  }, isLost)
  assert.ok(isLost(thrown), 'the generator hears of it where it stands')

  const endless = (): Readable => Readable.from(forever())
  const stream = await client.mutex('b').using(endless)
  const reading = assert.rejects(text(stream), isLost)
  await eventOf(stream, 'readable')
  await client.simulateLoss('b')
  await reading
})

async function* forever(): AsyncGenerator<string> {
  for (;;) {
    await later(5)
    yield 'more'
  }
}

test('a result that nobody reads does not keep the lock, and cannot be read without it', async (t) => {
  const client = new Client(memory())
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const warned: string[] = []
  const hear = (warning: Error & { code?: string }): void => {
    if (warning.code === 'QUORLOCK_RESULT_NOT_READ') warned.push(warning.message)
  }
  process.on('warning', hear)
  const words = await client.mutex('words').using(told)
  const stream = await client.mutex('stream').using((guard) => Readable.from(told(guard)))
  const response = await client.mutex('response').using(answer)
  t.mock.timers.tick(10_000)
  t.mock.timers.reset()
  for (const name of ['words', 'stream', 'response']) await isFree(client, name)
  process.off('warning', hear)
  assert.equal(warned.length, 3)
  assert.match(warned[0] ?? '', /'words'/)
  await assert.rejects(text(words), NotHeldError)
  await assert.rejects(text(stream), NotHeldError)
  await assert.rejects(response.text(), NotHeldError)
})

test('the answer to a fetch is held while it is read, and soon free where it is not', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  let isHeldAtEnd: boolean | undefined
  const server = createServer((_, response) => {
    response.write('one ')
    setTimeout(() => {
      void mutex.tryAcquire().then((guard) => {
        isHeldAtEnd = guard === null
        response.end('two')
        return guard?.release()
      })
    }, 30)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  try {
    const read = await mutex.using((_, signal) => fetch(url, { signal }))
    assert.equal(await read.text(), 'one two')
    assert.equal(isHeldAtEnd, true)
    await isFree(client, 'a')
    const unread = await mutex.using(() => fetch(url))
    await isFree(client, 'a')
    assert.equal(await unread.text(), 'one two', 'the answer is not lost')
  } finally {
    server.closeAllConnections()
    server.close()
  }
})

test('a request of `node:http` keeps the lock until its answer was read', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  const server = createServer()
  const received = eventOf(server, 'request')
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as AddressInfo
  try {
    let answered: Promise<string> | undefined
    const request = await mutex.using(() =>
      get({ port, host: '127.0.0.1' }, (response) => {
        answered = text(response)
      }),
    )
    const [, pending] = (await received) as [unknown, ServerResponse]
    assert.equal(await mutex.tryAcquire(), null, 'free before the answer')
    pending.end('late')
    await isFree(client, 'a')
    assert.equal(await answered, 'late')
    assert.ok(request.destroyed)
    // Whoever still writes to it has sent nothing yet.
    const unsent = await mutex.using(() => post({ port, host: '127.0.0.1', method: 'POST' }))
    await isFree(client, 'a')
    unsent.on('error', () => undefined).destroy()
  } finally {
    server.closeAllConnections()
    server.close()
  }
})

test('an unread response of `node:http` is finished work, unlike an unread request', async (t) => {
  const client = new Client(memory())
  const server = createServer((_, response) => response.end('paid'))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.after(() => {
    server.closeAllConnections()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  const charge = (): Promise<IncomingMessage> =>
    new Promise((resolve) => get({ port, host: '127.0.0.1' }, resolve))

  const [single, several] = [client.once('single', 60_000), client.once('several', 60_000)]
  await single.run(() => Promise.all([charge(), charge()]))
  const ticket = await several.publish((ticket) => ticket.encode())
  const response = await client.handle(ticket ?? assert.fail(), charge)
  assert.equal(await text(response ?? assert.fail()), 'paid')
  assert.deepEqual([await single.isDone(), await several.isDone()], [true, true])

  const upload = client.once('upload', 60_000).run(() => new IncomingMessage(new Socket()))
  await assert.rejects(upload, /has not been read/)
})

test('work that goes on by itself is waited for', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  const seen: boolean[] = []
  const step = async (guard: Guard, ms: number): Promise<number> => {
    await later(ms)
    seen.push(guard.isHeld)
    return ms
  }
  const steps = await mutex.using((guard) => [1, 8, 4].map((ms) => step(guard, ms)))
  assert.deepEqual(seen, [true, true, true])
  assert.deepEqual(await Promise.all(steps), [1, 8, 4])

  const thrown = new RangeError('mine')
  const failing = mutex.using((guard) => [Promise.reject(thrown), step(guard, 5)])
  await assert.rejects(failing, (error) => error === thrown)
  assert.deepEqual(seen, [true, true, true, true], 'the others have ended, too')

  const folder = mkdtempSync(join(tmpdir(), 'quorlock-consumed-'))
  try {
    const path = join(folder, 'copy')
    await mutex.using((guard) => Readable.from(told(guard)).pipe(createWriteStream(path)))
    await isFree(client, 'a')
    assert.equal(readFileSync(path, 'utf8'), HELD)
    const once = client.once('copy', 10_000)
    assert.ok(await once.run(() => createReadStream(path).pipe(createWriteStream(`${path}2`))))
    assert.equal(readFileSync(`${path}2`, 'utf8'), HELD)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('what is in an array is waited for as if it came alone', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  const results: Record<string, (guard: Guard) => unknown[]> = {
    'a stream': (guard) => [1, Readable.from(told(guard))],
    'a generator behind a promise': (guard) => [Promise.resolve('x'), Promise.resolve(told(guard))],
    'two of them': (guard) => [Readable.from(told(guard)), told(guard)],
  }
  for (const [what, work] of Object.entries(results)) {
    const parts = await Promise.all(await mutex.using(work))
    for (const part of parts) {
      if (typeof part !== 'object') continue
      assert.equal(await mutex.tryAcquire(), null, `${what}: free before it was read`)
      assert.equal(await text(part as Readable), HELD, what)
    }
    await isFree(client, 'a')
  }
})

test('a process or a thread of its own keeps the lock until it exits', async () => {
  const client = new Client(memory())
  const mutex = client.mutex('a')
  const script = 'process.stdin.resume().on("end", () => process.exit(+process.argv.at(-1)))'
  const start = (code: number): ChildProcess => spawn(process.execPath, ['-e', script, `${code}`])
  const works: Record<string, () => ChildProcess | Worker> = {
    'a process': () => start(0),
    'a process that fails': () => start(3),
    'a worker thread': () => new Worker(script, { eval: true, stdin: true, argv: ['0'] }),
  }
  for (const [what, work] of Object.entries(works)) {
    for (const begin of [work, (): unknown => [work()]]) {
      const [running] = [await mutex.using(begin)].flat() as [ChildProcess | Worker]
      await later(20)
      assert.equal(await mutex.tryAcquire(), null, `${what}: free while it runs`)
      running.stdin?.end()
      await isFree(client, 'a', 30_000)
    }
  }
  for (const delayMs of [0, 20]) {
    const missing = await mutex.using(async () => {
      const child = spawn('/no/such/program').on('error', () => undefined)
      if (delayMs > 0) await later(delayMs)
      return child
    })
    assert.equal(missing.pid, undefined)
    await isFree(client, 'a')
  }

  const once = client.once('a', 10_000)
  const ended = (code: number) => (): ChildProcess => {
    const child = start(code)
    child.stdin?.end()
    return child
  }
  await assert.rejects(once.run(ended(3)), /code 3/)
  assert.equal(await once.run(ended(0)), true, 'what failed is not done')

  const lost = await mutex.using(() => start(0))
  const exited = eventOf(lost, 'exit')
  await client.simulateLoss('a')
  const [, signal] = (await exited) as [number | null, string | null]
  assert.equal(signal, 'SIGTERM', 'it must not go on without the lock')
})

test('whatever has done its work is passed on as it is', async () => {
  const client = new Client(memory())
  const results = [
    { body: 'text', status: 200 },
    { stream: Readable.from([]) },
    new Map([[1, 2]]),
    new Response(null, { status: 204 }),
    (): number => 1,
    new Error('mine'),
    [1, [Promise.resolve()]],
    new Proxy({}, { get: () => () => 1, has: () => true }),
    createWriteStream('/dev/null'),
  ]
  for (const result of results) {
    // An object with `then` would be awaited.
    const [back] = await client.mutex('a').using(() => [result])
    assert.equal(back, result)
    if ('then' in result) continue
    assert.equal(await client.mutex('a').using(() => result), result)
    const free = await client.mutex('a').tryAcquire()
    assert.ok(free)
    await free.release()
  }
})

test('a generator goes on in the context of its work', async () => {
  const client = new Client(memory())
  const context = new AsyncLocalStorage<string>()
  const words = await context.run('work', () =>
    client.mutex('a').using(async function* () {
      await later(1)
      yield context.getStore()
    }),
  )
  for await (const word of words) assert.equal(word, 'work')
})
