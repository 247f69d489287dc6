// Web streams in runtimes that do not tell when one has ended, as Cloudflare Workers.
import { finished } from 'node:stream'
import { ReadableStream, WritableStream } from 'node:stream/web'
import { types } from 'node:util'

let isEndSeen: boolean | undefined

/** True for a web stream whose end only its reader sees. */
export function isUnwatchable(value: unknown): boolean {
  if (!(value instanceof ReadableStream)) return false
  isEndSeen ??= seesEnd()
  return !isEndSeen
}

/** True for a response with such a body. */
export function hasUnwatchableBody(value: unknown): value is Response {
  if (typeof value !== 'object' || types.isProxy(value)) return false
  // By its tag, because Node loads all of `fetch` for whoever names the class.
  const isResponse = Object.prototype.toString.call(value) === '[object Response]'
  return isResponse && isUnwatchable((value as Response).body)
}

/** Runs the source of a body to its end. The response keeps the bytes for its reader. */
export async function buffer(response: Response): Promise<void> {
  if (!response.bodyUsed) await response.clone().body?.pipeTo(new WritableStream())
}

function seesEnd(): boolean {
  try {
    finished(new ReadableStream() as unknown as NodeJS.ReadableStream, () => undefined)
    return true
  } catch {
    return false
  }
}
