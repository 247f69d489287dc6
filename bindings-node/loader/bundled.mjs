// Loads the native addon from bundled code. A bundle cannot contain an addon, so it is loaded from next to the bundle
// or from the installed packages.
//
// Bundlers select this file instead of `plain.js` through the `module` condition in package.json. They do not follow
// calls to a function that `createRequire` returned.
import modules from 'node:module'
import { isAbsolute, join } from 'node:path'

/**
 * Returns the files to resolve from: the bundle, the main script, and the executable (for a single-file build). In a
 * bundle, `__filename` may be missing, or may be a path on the build machine.
 */
const files = () =>
  [typeof __filename === 'string' && __filename, process.argv[1], process.execPath].filter(
    (file) => file && isAbsolute(file),
  )

/**
 * Yields the loader's path in each installed `quorlock`. With pnpm and Yarn, its dependencies resolve only from there.
 */
function* packages() {
  for (const file of files()) {
    try {
      yield join(modules.createRequire(file).resolve('quorlock/package.json'), '../native/index.js')
    } catch {
      // The package is not installed here. It exists only in the bundle.
    }
  }
}

function load(name, origins) {
  let missing = Object.assign(
    new Error('the quorlock package is not installed alongside this bundle'),
    {
      code: 'MODULE_NOT_FOUND',
    },
  )
  for (const origin of origins) {
    try {
      return [modules.createRequire(origin)(name), origin]
    } catch (error) {
      if (error.code !== 'MODULE_NOT_FOUND') throw error
      missing = error
    }
  }
  throw missing
}

export const built = () => load('./quorlock.node', [...files(), ...packages()])[0]

// The worker thread needs the installed package's files. Relative to a bundle, this path could match an unrelated file.
export const webassembly = () => load('../dist/wasm/index.js', packages())[0]

export function packaged(system, version) {
  const name = `@quorlock/native-${system}`
  const [native, origin] = load(name, [...files(), ...packages()])
  const installed = modules.createRequire(origin)(`${name}/package.json`).version
  if (installed === version) return native
  throw new Error(`its version is ${installed}, but the bundle contains quorlock ${version}`)
}
