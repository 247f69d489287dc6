// Loads the engine in a Cloudflare Worker. Bundlers take this file for `plain.js`, by the condition `workerd` in package.json.
import { connect } from 'cloudflare:sockets'

import { moduleOf } from '../dist/wasm/cloudflare/index.js'
import compiled from './quorlock.wasm'

/** There is no native module to choose. */
export const only = () => moduleOf(compiled, connect)
