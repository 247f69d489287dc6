// What programs see of the types of the npm package: one text for each member, parameter and result that its entries export.
import ts from 'typescript'

const { NoTruncation, InTypeAlias, UseAliasDefinedOutsideCurrentScope } = ts.TypeFormatFlags
const FORMAT = NoTruncation | UseAliasDefinedOutsideCurrentScope

/** Files of others, which are read once for all. */
const libraries = new Map()

/** The texts by what they are about, of all `entries`: files by the names that programs import. */
export function surfaceOf(entries, options) {
  const host = ts.createCompilerHost(options)
  const read = host.getSourceFile.bind(host)
  host.getSourceFile = (file, ...how) => {
    if (!file.includes('/node_modules/')) return read(file, ...how)
    if (!libraries.has(file)) libraries.set(file, read(file, ...how))
    return libraries.get(file)
  }
  const program = ts.createProgram([...entries.values()], options, host)
  const checker = program.getTypeChecker()
  const found = new Map()

  const say = (type, flags = 0) => checker.typeToString(type, undefined, FORMAT | flags)

  function describe(name, type, isOptional) {
    const signatures = type.getCallSignatures()
    if (signatures.length === 0) return found.set(name, (isOptional ? '?' : '') + say(type))
    signatures.forEach((signature, index) => call(`${name}()`, index, signature))
  }
  function call(name, index, signature) {
    const overload = index === 0 ? name : `${name}, way ${index + 1}`
    found.set(overload, say(signature.getReturnType()))
    signature.getParameters().forEach((parameter, place) => {
      const { valueDeclaration: written } = parameter
      const may = written !== undefined && (written.questionToken ?? written.dotDotDotToken)
      const text = say(checker.getTypeOfSymbol(parameter))
      found.set(`${overload} takes ${place}`, (may ? '?' : '') + text)
    })
  }
  function members(name, type) {
    for (const member of type.getProperties()) {
      const hidden = ts.ModifierFlags.Private | ts.ModifierFlags.Protected
      const { valueDeclaration: written } = member
      if (written !== undefined && ts.getCombinedModifierFlags(written) & hidden) continue
      // Names such as `__#1@#native` and `__@asyncDispose@12` differ from one program to the next.
      const called = member.getName().replace(/^__@(\w+)@\d+$/, '[$1]')
      if (called.startsWith('__#') || called === 'prototype') continue
      const isOptional = (member.flags & ts.SymbolFlags.Optional) !== 0
      describe(`${name}.${called}`, checker.getTypeOfSymbol(member), isOptional)
    }
  }

  for (const [entry, file] of entries) {
    const module = checker.getSymbolAtLocation(program.getSourceFile(file))
    for (const exported of checker.getExportsOfModule(module)) {
      const isAlias = exported.flags & ts.SymbolFlags.Alias
      const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported
      const name = `${entry} ${exported.getName()}`
      found.set(name, '')
      if (symbol.flags & ts.SymbolFlags.TypeAlias) {
        found.set(name, say(checker.getDeclaredTypeOfSymbol(symbol), InTypeAlias))
      } else if (symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface)) {
        members(name, checker.getDeclaredTypeOfSymbol(symbol))
      }
      if (symbol.flags & ts.SymbolFlags.Value) {
        const type = checker.getTypeOfSymbol(symbol)
        type.getConstructSignatures().forEach((made, index) => call(`new ${name}()`, index, made))
        if (symbol.flags & ts.SymbolFlags.Class) members(`typeof ${name}`, type)
        else describe(name, type, false)
      }
    }
  }
  return found
}

const WORD = /"[^"]*"/g

/** True where `now` takes and gives what `then` did: it may be left out now, or has more words in a list. */
function fits(then, now) {
  const optional = [`?${then}`, `?${then} | undefined`, `?(${then}) | undefined`]
  if (now === then || optional.includes(now)) return true
  const [before, after] = [then, now].map((text) => text.replace(/("[^"]*"|[|\s])+/g, ''))
  const words = new Set(now.match(WORD))
  return before === after && (then.match(WORD) ?? []).every((word) => words.has(word))
}

/** What of `then` is gone or other in `now`, and what has to be given since. */
export function broken(then, now) {
  const found = []
  for (const [what, was] of then) {
    const is = now.get(what)
    if (is === undefined) found.push({ what, how: 'is gone' })
    else if (!fits(was, is)) found.push({ what, how: `was ${was}\n    and is ${is}` })
  }
  for (const [what, is] of now) {
    const [call, place] = what.split(' takes ')
    if (place !== undefined && then.has(call) && !then.has(what) && !is.startsWith('?')) {
      found.push({ what, how: 'has to be given now' })
    }
  }
  return found
}
