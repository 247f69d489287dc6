// Declares the parts of the cloud SDKs that the documentation uses. The SDKs are too large to install for a type check.

declare module '@aws-crypto/sha256-js' {
  export const Sha256: new () => object
}

declare module '@aws-sdk/credential-providers' {
  export function fromNodeProviderChain(): () => Promise<{
    accessKeyId: string
    secretAccessKey: string
  }>
}

declare module '@smithy/signature-v4' {
  interface HttpRequest {
    method: string
    protocol: string
    hostname: string
    path: string
    headers: Record<string, string>
    query?: Record<string, string | string[] | null>
  }

  export class SignatureV4 {
    constructor(options: {
      service: string
      region: string
      credentials: () => Promise<{ accessKeyId: string; secretAccessKey: string }>
      sha256: new () => object
    })
    presign(request: HttpRequest, options?: { expiresIn?: number }): Promise<HttpRequest>
  }
}

declare module '@azure/identity' {
  export class DefaultAzureCredential {
    getToken(scopes: string | string[]): Promise<{ token: string; expiresOnTimestamp: number }>
  }
}
