import type { TestContext } from 'node:test'

/** Captures process warnings for the rest of the test. Returns a function that lists the messages with `code`. */
export function captureWarnings(t: TestContext, code: string): () => string[] {
  const { mock } = t.mock.method(process, 'emitWarning', () => undefined)
  return () =>
    mock.calls
      .map((call) => call.arguments as unknown as [string, { code?: string } | undefined])
      .filter(([, options]) => options?.code === code)
      .map(([message]) => message)
}
