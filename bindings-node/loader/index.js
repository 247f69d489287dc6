// Selects and loads the engine. The build copies this directory to native/.
//
// It tries a locally built addon next to this file, then the `@quorlock/native-*` package for this platform, and then
// WebAssembly. The variable QUORLOCK_ENGINE forces `native` or `webassembly`. `#load` resolves to `plain.js`,
// `bundled.mjs` or `workerd.mjs`, depending on the conditions in package.json.
const { isMainThread } = require('node:worker_threads')

const { arch, env, platform, report } = process
const load = require('#load')
const { optionalDependencies = {}, version } = require('../package.json')

/**
 * Returns a platform name such as `linux-x64-gnu`. It checks this process's C library, because a system may have both.
 */
function system() {
  if (platform !== 'linux') return `${platform}-${arch}`
  const before = report.excludeNetwork
  // Otherwise the report would do a DNS lookup for every open connection.
  report.excludeNetwork = true
  const { glibcVersionRuntime } = report.getReport().header
  report.excludeNetwork = before
  return `linux-${arch}-${glibcVersionRuntime ? 'gnu' : 'musl'}`
}

/** Returns the name of the native package for this platform, or `undefined` if none is published. */
function nativePackage() {
  const name = `@quorlock/native-${system()}`
  return name in optionalDependencies ? name : undefined
}

function hasNativePackage() {
  try {
    return nativePackage() !== undefined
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
  const name = nativePackage()
  if (name === undefined) {
    throw new Error(
      `quorlock has no package for ${system()}: build it from source as described in docs/install.md`,
    )
  }
  try {
    return load.packaged(system(), version)
  } catch (cause) {
    const reason =
      cause.code === 'MODULE_NOT_FOUND'
        ? `is not installed. Optional dependencies may have been omitted, or node_modules or the package lockfile ` +
          `may come from another platform. Run npm install ${name}@${version}, or add the package with pnpm, Yarn or Bun`
        : `cannot be loaded: ${cause.message}`
    throw new Error(`quorlock needs the package ${name}, which ${reason}`, { cause })
  }
}

/** Loads WebAssembly because the native addon failed to load with `error`. Rethrows `error` if that fails too. */
function fallBackToWebAssembly(error) {
  let module
  try {
    module = load.webassembly()
  } catch {
    throw error
  }
  // Warn only if the user can fix it by installing a package, and only on the main thread to avoid duplicates.
  if (isMainThread && hasNativePackage()) {
    process.emitWarning(
      `${error.message}. Until that package loads, quorlock runs as WebAssembly, which is slower`,
      {
        type: 'QuorlockWarning',
        code: 'QUORLOCK_WEBASSEMBLY',
      },
    )
  }
  return module
}

/** Returns QUORLOCK_ENGINE, or `undefined` if it is unset or the process lacks permission to read it. */
function requestedEngine() {
  try {
    return env.QUORLOCK_ENGINE?.trim().toLowerCase()
  } catch {
    return undefined
  }
}

function selectEngine() {
  switch (requestedEngine()) {
    case undefined:
    case '':
      try {
        return native()
      } catch (error) {
        return fallBackToWebAssembly(error)
      }
    case 'native':
      return native()
    case 'webassembly':
      return load.webassembly()
    default:
      throw new Error('QUORLOCK_ENGINE must be native or webassembly')
  }
}

module.exports = load.only?.() ?? selectEngine()
