// Loads the native addon in unbundled code. Each package has a literal `require`, so that tools which trace a program's
// files can find it.
const packages = {
  'darwin-arm64': () => require('@quorlock/native-darwin-arm64'),
  'darwin-x64': () => require('@quorlock/native-darwin-x64'),
  'linux-arm64-gnu': () => require('@quorlock/native-linux-arm64-gnu'),
  'linux-arm64-musl': () => require('@quorlock/native-linux-arm64-musl'),
  'linux-x64-gnu': () => require('@quorlock/native-linux-x64-gnu'),
  'linux-x64-musl': () => require('@quorlock/native-linux-x64-musl'),
  'win32-x64': () => require('@quorlock/native-win32-x64'),
}

exports.built = () => require('./quorlock.node')
exports.packaged = (system) => packages[system]()
exports.webassembly = () => require('../dist/wasm/index.js')
