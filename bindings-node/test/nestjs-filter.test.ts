import 'reflect-metadata'

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import {
  Catch,
  Controller,
  Get,
  Module,
  UseFilters,
  type ArgumentsHost,
  type ExceptionFilter,
  type INestApplication,
  type ModuleMetadata,
} from '@nestjs/common'
import { APP_FILTER, ExternalContextCreator, HttpAdapterHost, NestFactory } from '@nestjs/core'
import { ExecutionContextHost } from '@nestjs/core/helpers/execution-context-host.js'
import { Client, LeaseLostError, LockTimeoutError, QuorumUnavailableError } from 'quorlock'
import { Locked, QuorlockExceptionFilter, QuorlockTestingModule } from 'quorlock/nestjs'

@Controller()
class Routes {
  @Get('contended')
  @Locked({ key: 'secret-name', waitMs: 0 })
  contended(): Promise<void> {
    return Promise.resolve()
  }

  @Get('timeout')
  @Locked({ key: 'secret-name', waitMs: 10 })
  timeout(): Promise<void> {
    return Promise.resolve()
  }

  @Get('outage')
  outage(): never {
    throw new QuorumUnavailableError('"secret-name": node secret-host:6379 is unreachable')
  }

  @Get('lost')
  lost(): never {
    throw new LeaseLostError()
  }

  @Get('explicit')
  @UseFilters(QuorlockExceptionFilter)
  explicit(): never {
    throw new LockTimeoutError()
  }
}

@Catch()
class CatchAll implements ExceptionFilter {
  catch(error: Error, host: ArgumentsHost): void {
    const response = host.switchToHttp().getResponse<{ end(body: string): void }>()
    response.end(error.name)
  }
}

@Module({ providers: [{ provide: APP_FILTER, useClass: CatchAll }] })
class CatchAllModule {}

async function create(
  t: TestContext,
  imports: ModuleMetadata['imports'] = [QuorlockTestingModule.forRoot()],
): Promise<INestApplication> {
  @Module({ imports, controllers: [Routes] })
  class App {}
  const app = await NestFactory.create(App, { logger: false, abortOnError: false })
  const guard = await app.get(Client).mutex('secret-name').acquire()
  t.after(async () => {
    await guard.release()
    await app.close()
  })
  return app
}

async function get(app: INestApplication, path: string): Promise<[number, string]> {
  const response = await fetch(`${await app.getUrl()}/${path}`)
  return [response.status, await response.text()]
}

test('a busy lock is HTTP 409 and a missing quorum is 503, without details', async (t) => {
  const app = await create(t)
  await app.listen(0, '127.0.0.1')
  const expected = { contended: 409, timeout: 409, explicit: 409, outage: 503, lost: 500 }
  for (const [path, expectedStatus] of Object.entries(expected)) {
    const [status, body] = await get(app, path)
    assert.equal(status, expectedStatus, path)
    assert.equal((JSON.parse(body) as { statusCode: number }).statusCode, status)
    assert.doesNotMatch(body, /secret|memory/)
  }
})

test("the application's own filters still receive the original error", async (t) => {
  const apps = [
    await create(t, [CatchAllModule, QuorlockTestingModule.forRoot()]),
    await create(t, [QuorlockTestingModule.forRoot(), CatchAllModule]),
    (await create(t)).useGlobalFilters(new CatchAll()),
  ]
  for (const app of apps) {
    await app.listen(0, '127.0.0.1')
    assert.deepEqual(await get(app, 'timeout'), [200, 'LockTimeoutError'])
    assert.deepEqual(await get(app, 'outage'), [200, 'QuorumUnavailableError'])
    assert.equal((await get(app, 'explicit'))[0], 409)
  }
})

test('other transports keep their default error handling', async (t) => {
  const app = await (await create(t)).init()
  const routes = app.get(Routes)
  // @nestjs/graphql wraps its resolvers with this class.
  const graphql = app
    .get(ExternalContextCreator)
    .create(
      routes,
      routes.timeout,
      'timeout',
      undefined,
      undefined,
      undefined,
      undefined,
      undefined,
      'graphql',
    )
  await assert.rejects(graphql(), LockTimeoutError)

  const emitted: unknown[] = []
  const host = new ExecutionContextHost([{ emit: (...event: unknown[]) => emitted.push(event) }])
  host.setType('ws')
  new QuorlockExceptionFilter(app.get(HttpAdapterHost)).catch(new LockTimeoutError(), host)
  assert.deepEqual(emitted, [['exception', { status: 'error', message: 'Internal server error' }]])
})
