// The engine as WebAssembly into native/, from what cargo has built: `wasm.mjs MODULE`. Not compressed, because Cloudflare
// Workers run only modules that were uploaded as such.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'

const shipped = new URL('../native/quorlock.wasm', import.meta.url)
mkdirSync(new URL('.', shipped), { recursive: true })
writeFileSync(shipped, readFileSync(process.argv[2]))
