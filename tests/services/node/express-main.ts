/** Starts the server of examples/web/express with breakpoints. The test writes `server.ts`. */

import pg from 'pg'

import { addBreakpoints } from './breakpoints.js'
import './server.js'

addBreakpoints(pg.Client.prototype)
