// What a Worker cannot do, as the failures of calls that ask for it.
import type { Failure, NativeClientOptions, NativeCredentials } from '../../../native/index.js'
import { failureOf } from '../ended.js'

const WHERE =
  'make the client inside the handler and close it there, or keep it in a Durable Object'

export const OUTSIDE_REQUEST = failureOf(
  'QUORLOCK_INVALID_CONFIG',
  `a Cloudflare Worker has no connections at module scope: ${WHERE}`,
)

export const OTHER_REQUEST = failureOf(
  'QUORLOCK_CLOSED',
  `this client and its locks belong to another request or Durable Object: ${WHERE}`,
)

const NO_TRUST = 'which always checks certificates, by the authorities that Cloudflare trusts'
const NO_CERTIFICATE = 'whose sockets show no client certificate'
const NO_FILES = 'which has no files for secrets: put the login into the URL, or use credentials'

const OPTIONS: readonly (readonly [keyof NativeClientOptions, string])[] = [
  ['tlsCaPem', NO_TRUST],
  ['tlsCaFile', NO_TRUST],
  ['tlsCertPem', NO_CERTIFICATE],
  ['tlsCertFile', NO_CERTIFICATE],
  ['tlsKeyPem', NO_CERTIFICATE],
  ['tlsKeyFile', NO_CERTIFICATE],
  ['userFile', NO_FILES],
  ['passwordFile', NO_FILES],
]

const NODES = [
  [/^\W*unix:/i, 'which has no Unix sockets'],
  [/^\W*memory:/i, 'where each client would have its own memory:// node and exclude nobody'],
  [/[?&][\w-]*server[_-]?name=/i, 'whose sockets check a certificate only against the host name'],
] as const

/** Why a Worker cannot honour a call of the native module, if so. */
export function beyondLimits(method: string, given: readonly unknown[]): Failure | undefined {
  switch (method) {
    case 'connect':
      return ofNodes(given[2] as string[]) ?? ofOptions(given[3] as NativeClientOptions)
    case 'changeNodes':
      return ofNodes(given[1] as string[])
    case 'give': {
      const { certPem, keyPem } = given[0] as NativeCredentials
      return (certPem ?? keyPem) === undefined ? undefined : refused('certPem', NO_CERTIFICATE)
    }
    default:
      return undefined
  }
}

function ofNodes(nodes: readonly string[]): Failure | undefined {
  for (const [scheme, why] of NODES) {
    const index = nodes.findIndex((node) => scheme.test(node))
    if (index >= 0) return refused(`nodes[${index}]`, why)
  }
  return undefined
}

function ofOptions(options: NativeClientOptions): Failure | undefined {
  if (options.tlsVerify === false) return refused('tlsVerify', NO_TRUST)
  const found = OPTIONS.find(([name]) => options[name] !== undefined)
  return found && refused(...found)
}

function refused(argument: string, why: string): Failure {
  const message = `${argument}: cannot be used in a Cloudflare Worker, ${why}`
  const field = argument.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  return { ...failureOf('QUORLOCK_INVALID_CONFIG', message), field, argument }
}
