// Copies the WebAssembly module that cargo built into native/. Usage: `wasm.mjs MODULE`.
//
// The module is not compressed, because a Cloudflare Worker cannot compile WebAssembly at run time.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'

const shipped = new URL('../native/quorlock.wasm', import.meta.url)
mkdirSync(new URL('.', shipped), { recursive: true })
writeFileSync(shipped, readFileSync(process.argv[2]))
