// Finds the native module: the one beside this file where it was built here, else that of the package for this system.
// Where there is none, the engine is WebAssembly. Copied to native/, with the ways to load them.
const { isMainThread } = require('node:worker_threads')

const { arch, env, platform, report } = process
const load = require('#load')
const { optionalDependencies = {}, version } = require('../package.json')

/** On Linux by the C library of this very process: a system may have both. */
function system() {
  if (platform !== 'linux') return `${platform}-${arch}`
  const before = report.excludeNetwork
  // Else it would look names up for every open connection.
  report.excludeNetwork = true
  const { glibcVersionRuntime } = report.getReport().header
  report.excludeNetwork = before
  return `linux-${arch}-${glibcVersionRuntime ? 'gnu' : 'musl'}`
}

/** The name of the package for this system, if there is one. */
function wanted() {
  const name = `@quorlock/native-${system()}`
  return name in optionalDependencies ? name : undefined
}

function isThere() {
  try {
    return wanted() !== undefined
  } catch {
    return false
  }
}

function native() {
  try {
    return load.built()
  } catch (error) {
    if (error.code !== 'MODULE_NOT_FOUND') throw error
  }
  const name = wanted()
  if (name === undefined) {
    throw new Error(
      `quorlock has no package for ${system()}: install it from its sources, as docs/install.md says`,
    )
  }
  try {
    return load.packaged(system(), version)
  } catch (cause) {
    const why =
      cause.code === 'MODULE_NOT_FOUND'
        ? `is not installed. Optional dependencies may have been left out, or node_modules or the lock file come from ` +
          `another system: npm install ${name}@${version}, or add it with pnpm, Yarn or Bun`
        : `cannot be loaded: ${cause.message}`
    throw new Error(`quorlock needs the package ${name}, which ${why}`, { cause })
  }
}

/** The engine as WebAssembly in place of the native one, which cannot be had because of `error`. */
function instead(error) {
  let module
  try {
    module = load.webassembly()
  } catch {
    throw error
  }
  // Where there is no package nobody can do anything about it, nor where the system may not be looked at. Once is enough
  // for all threads.
  if (isMainThread && isThere()) {
    process.emitWarning(`${error.message}. Until then it runs as WebAssembly, which is slower`, {
      type: 'QuorlockWarning',
      code: 'QUORLOCK_WEBASSEMBLY',
    })
  }
  return module
}

/** The engine that the environment names, where the program may look. */
function asked() {
  try {
    return env.QUORLOCK_ENGINE?.trim().toLowerCase()
  } catch {
    return undefined
  }
}

function chosen() {
  switch (asked()) {
    case undefined:
    case '':
      try {
        return native()
      } catch (error) {
        return instead(error)
      }
    case 'native':
      return native()
    case 'webassembly':
      return load.webassembly()
    default:
      throw new Error('QUORLOCK_ENGINE must be native or webassembly')
  }
}

module.exports = load.only?.() ?? chosen()
