import { join, resolve } from 'node:path'

export const ROOT = resolve(__dirname, '../../../..')

/** The path of a program that `make test-wasm` has installed. */
export function program(name: 'bun' | 'deno' | 'esbuild' | 'workerd'): string {
  return join(ROOT, 'tests/support/runtimes/node_modules/.bin', name)
}
