/** Declares the parts of the `WebAssembly` global that this package uses. `@types/node` does not include them. */

export interface Memory {
  readonly buffer: ArrayBuffer
}

export type Imports = Readonly<Record<string, object>>

interface Instance {
  readonly exports: object
}

interface WebAssembly {
  readonly Module: new (bytes: Uint8Array) => object
  readonly Instance: new (module: object, imports: Imports) => Instance
}

export function webAssembly(): WebAssembly {
  const { WebAssembly: api } = globalThis as { WebAssembly?: WebAssembly }
  if (api === undefined) throw new Error('WebAssembly is disabled, for example by --jitless')
  return api
}
