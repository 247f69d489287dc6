/** Provides an in-memory client for tests of Nest applications. */

import { Module, type DynamicModule } from '@nestjs/common'

import type { ClientOptions } from '../options.js'
import { testNodes } from '../testing/index.js'
import { ClientRegistry, testToken } from './application.js'
import { QuorlockModule } from './module.js'
import type { QuorlockNaming } from './options.js'

/**
 * A replacement for {@link QuorlockModule} in tests. Its client uses a new in-memory node, so tests need no server and
 * do not see each other's locks. It also overrides the nodes of every `QuorlockModule` with the same `name` in the
 * application.
 *
 * ```ts
 * const app = await Test.createTestingModule({
 *   imports: [AppModule, QuorlockTestingModule.forRoot()],
 * }).compile()
 * ```
 *
 * To test a lost lock, call `app.get(Client).simulateLoss(name)` while the locked method runs.
 *
 * Import the module once more for each named client: `QuorlockTestingModule.forRoot({ name: 'reports' })`.
 */
@Module({})
export class QuorlockTestingModule {
  /** Registers an in-memory client with the given options. */
  static forRoot(options: ClientOptions & QuorlockNaming = {}): DynamicModule {
    const nodes = testNodes()
    const { name, isGlobal, ...rest } = options
    const module = QuorlockModule.forRootAsync({
      name,
      isGlobal,
      inject: [ClientRegistry],
      useFactory: (clients: ClientRegistry) => ({
        ...rest,
        nodes: clients.testOptions(name)?.nodes ?? nodes,
      }),
    })
    const optionsProvider = { provide: testToken(name), useValue: { ...rest, nodes } }
    return { ...module, providers: [...(module.providers ?? []), optionsProvider] }
  }
}
