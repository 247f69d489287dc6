// Loads the engine in a Cloudflare Worker. Bundlers select this file instead of `plain.js` through the `workerd`
// condition in package.json.
import { connect } from 'cloudflare:sockets'

import { moduleOf } from '../dist/wasm/cloudflare/index.js'
import compiled from './quorlock.wasm'

/** Returns the WebAssembly engine. This export makes `index.js` skip its search for a native addon. */
export const only = () => moduleOf(compiled, connect)
