'use strict'
// Removes the variables that would point a test at a contributor's servers or change its settings.
// tests/support/python/clean_environment.py does the same for Python.
const patterns = require('../environment.json')

/** Set after cleaning. A child process keeps the variables that its test gave it. */
const MARKER = 'QUORLOCK_TEST_ENVIRONMENT_IS_CLEAN'

const { env } = process
if (env[MARKER] === undefined) {
  const removed = new RegExp(`^(${patterns.removed.join('|')})$`, 'i')
  const kept = new RegExp(`^(${patterns.kept.join('|')})$`, 'i')
  for (const name of Object.keys(env)) {
    if (removed.test(name) && !kept.test(name)) Reflect.deleteProperty(env, name)
  }
  // Proxies stay set, because the tests of installed packages download libraries.
  let hosts = env.no_proxy || env.NO_PROXY
  if (hosts !== '*') hosts = [hosts, '127.0.0.1,localhost,::1'].filter(Boolean).join(',')
  Object.assign(env, { no_proxy: hosts, NO_PROXY: hosts, [MARKER]: '1' })
}
