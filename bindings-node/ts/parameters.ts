/**
 * Finds out whether a job's function can receive its `AbortSignal`, by reading the function's source.
 *
 * `length` omits rest and default parameters. Watching the signal does not work either, because `AbortSignal.any` reads
 * no public property.
 */

/** Matches a comment, a string, `...`, `=>` or one character. */
const TOKEN = /\/\/.*|\/\*[^]*?\*\/|'(?:\\[^]|[^'\\])*'|"(?:\\[^]|[^"\\])*"|\.\.\.|=>|\S/g

/** Returns false only if `work` cannot read its argument at `index`, which must be 1 or more. */
export function canReceive(work: unknown, index: number): boolean {
  if (typeof work !== 'function' || work.length > index) return true
  const source = Function.prototype.toString.call(work)
  // A bound function and a proxy hide their source.
  if (/\[native code\]\s*\}\s*$/.test(source)) return true
  const { count, isArrow } = signatureOf(source)
  return count > index || (!isArrow && /\b(?:arguments|eval)\b/.test(source))
}

/** Counts the parameters in `source`. The count is `Infinity` for a rest parameter, or if it is uncertain. */
function signatureOf(source: string): { count: number; isArrow: boolean } {
  let [count, depth] = [0, 0]
  let place: 'name' | 'list' | 'body' = 'name'
  let startsParameter = true
  for (const [token] of source.matchAll(TOKEN)) {
    if (/^\/[/*]/.test(token)) continue
    if (place === 'body') return { count, isArrow: token === '=>' }
    // A regular expression or a template can contain unbalanced brackets.
    if (token === '/' || token === '`') break
    if (depth === 0 && token === '=>') return { count: 1, isArrow: true }
    if (depth === 0 && token === '(') place = 'list'
    else if (depth === 1 && place === 'list') {
      if (token === '...') break
      if (token === ')') place = 'body'
      else if (startsParameter) count++
      startsParameter = token === ','
    }
    if ('([{'.includes(token)) depth++
    else if (')]}'.includes(token)) depth--
  }
  return { count: Infinity, isArrow: false }
}
