/**
 * Maps Node.js socket and TLS error codes to the failure keywords that the WebAssembly engine understands.
 *
 * The engine matches these exact strings and turns them into the same messages as the native module. Users never see
 * them.
 */

const CONNECTION: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'refused',
  ENOENT: 'no path',
  EACCES: 'denied',
  EPERM: 'denied',
  EHOSTUNREACH: 'no route',
  ENETUNREACH: 'no route',
  ENOTFOUND: 'no such name',
  EAI_AGAIN: 'no such name',
}

const TLS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'expired',
  CERT_NOT_YET_VALID: 'not valid yet',
  CERT_REVOKED: 'revoked',
  DEPTH_ZERO_SELF_SIGNED_CERT: 'unknown issuer',
  SELF_SIGNED_CERT_IN_CHAIN: 'unknown issuer',
  UNABLE_TO_GET_ISSUER_CERT: 'unknown issuer',
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: 'unknown issuer',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: 'unknown issuer',
  CERT_SIGNATURE_FAILURE: 'unknown issuer',
  ERR_TLS_CERT_ALTNAME_INVALID: 'other name',
  INVALID_CA: 'authority',
  ERR_SSL_WRONG_VERSION_NUMBER: 'no TLS',
  ERR_SSL_PACKET_LENGTH_TOO_LONG: 'no TLS',
  ERR_SSL_UNSUPPORTED_PROTOCOL: 'version',
  ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION: 'version',
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: 'certificate wanted',
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: 'certificate not accepted',
  ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_REVOKED: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_UNKNOWN: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE: 'certificate not accepted',
  ERR_SSL_SSLV3_ALERT_HANDSHAKE_FAILURE: 'certificate maybe wanted',
}

export function connectFailureOf({ code = '' }: NodeJS.ErrnoException): string {
  return CONNECTION[code] ?? 'cannot connect'
}

/** Returns the keyword for a TLS error, or `''` if the peer only closed the connection. */
export function tlsFailureOf({ code = '' }: NodeJS.ErrnoException): string {
  if (code === 'ECONNRESET' || code === 'EPIPE') return ''
  // OpenSSL 3.2 renamed the `SSLV3` alerts to `SSL/TLS`.
  const known = code.replace('SSL/TLS', 'SSLV3')
  return TLS[known] ?? (code.includes('_ALERT_') ? 'refused TLS' : 'TLS')
}
