#!/usr/bin/env node
// The entry point of the `quorlock` command. The command itself is implemented in the native addon.
import { runCommand } from '../native/index.js'

// Wait a tick, so that the warning about a missing native package is printed first.
process.nextTick(() => process.exit(runCommand(['quorlock', ...process.argv.slice(2)])))
