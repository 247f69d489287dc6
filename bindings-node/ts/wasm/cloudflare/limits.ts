/** Rejects the options and node URLs that a Cloudflare Worker cannot support, so that none is silently ignored. */

import type { Failure, NativeClientOptions, NativeCredentials } from '../../../native/index.js'
import { failureOf } from '../unavailable.js'

const SCOPE_ADVICE =
  'Create the client inside the handler and close it there, or keep it in a Durable Object.'

export const OUTSIDE_REQUEST = failureOf(
  'QUORLOCK_INVALID_CONFIG',
  `a Cloudflare Worker cannot open connections at module scope. ${SCOPE_ADVICE}`,
)

export const OTHER_REQUEST = failureOf(
  'QUORLOCK_CLOSED',
  `this client and its locks belong to another request or Durable Object. ${SCOPE_ADVICE}`,
)

const NO_TRUST = 'which always verifies certificates against the CAs that Cloudflare trusts'
const NO_CERTIFICATE = 'whose sockets do not support client certificates'
const NO_FILES =
  'which cannot read files. Put the user and password in the URL, or use the credentials option.'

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
  [
    /^\W*memory:/i,
    'where each client would have its own memory:// node, so its locks would not exclude other clients',
  ],
  [/[?&][\w-]*server[_-]?name=/i, 'whose sockets check a certificate only against the host name'],
] as const

/** Returns the failure for a call that a Worker cannot support, or `undefined` if the call is supported. */
export function checkWorkerSupport(method: string, args: readonly unknown[]): Failure | undefined {
  switch (method) {
    case 'connect':
      return checkNodes(args[2] as string[]) ?? checkOptions(args[3] as NativeClientOptions)
    case 'changeNodes':
      return checkNodes(args[1] as string[])
    case 'give': {
      const { certPem, keyPem } = args[0] as NativeCredentials
      return (certPem ?? keyPem) === undefined ? undefined : unsupported('certPem', NO_CERTIFICATE)
    }
    default:
      return undefined
  }
}

function checkNodes(nodes: readonly string[]): Failure | undefined {
  for (const [scheme, reason] of NODES) {
    const index = nodes.findIndex((node) => scheme.test(node))
    if (index >= 0) return unsupported(`nodes[${index}]`, reason)
  }
  return undefined
}

function checkOptions(options: NativeClientOptions): Failure | undefined {
  if (options.tlsVerify === false) return unsupported('tlsVerify', NO_TRUST)
  const found = OPTIONS.find(([name]) => options[name] !== undefined)
  return found && unsupported(...found)
}

function unsupported(argument: string, reason: string): Failure {
  const message = `${argument}: cannot be used in a Cloudflare Worker, ${reason}`
  const field = argument.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  return { ...failureOf('QUORLOCK_INVALID_CONFIG', message), field, argument }
}
