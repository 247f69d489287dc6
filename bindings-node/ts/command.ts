#!/usr/bin/env node
// The `quorlock` command, which comes with the package.
import { runCommand } from '../native/index.js'

// Behind the warning that names the native package, where that is missing.
process.nextTick(() => process.exit(runCommand(['quorlock', ...process.argv.slice(2)])))
