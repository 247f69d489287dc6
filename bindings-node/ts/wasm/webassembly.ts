/** The part of JavaScript's WebAssembly that is used here: the types of Node have none of it. */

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
  const { WebAssembly: here } = globalThis as { WebAssembly?: WebAssembly }
  if (here === undefined) throw new Error('WebAssembly is switched off, as by --jitless')
  return here
}
