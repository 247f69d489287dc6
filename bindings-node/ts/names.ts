/**
 * Rejects lock names that were probably built by mistake.
 *
 * Template strings accept any value. `order:${order}` becomes `order:[object Object]`, which is one lock for all
 * orders. `run:${new Date()}` depends on the time zone, so each machine may lock a different name.
 */

import { invalid } from './errors.js'
import { excerpt } from './excerpt.js'
import { string, strings } from './input.js'

/** A suspicious pattern, with its description and the advice for the error message. */

interface Rule {
  readonly pattern: RegExp
  readonly problem: string
  readonly advice: string
}

const MISSING = { problem: 'a missing value', advice: 'Check the value before you build the name' }

/** Patterns that are always a mistake. */
const INVALID_PATTERNS: readonly Rule[] = [
  {
    pattern: /\[object \w+\]/,
    problem: 'an object',
    advice: 'Use one of its properties, such as its id',
  },
  {
    pattern: / GMT[+-]\d{4} \(/,
    problem: "a date in this machine's time zone",
    advice: 'Use toISOString()',
  },
  { pattern: /\bInvalid Date\b/, problem: 'an invalid date', advice: MISSING.advice },
  // Match only a whole segment, because `undefined-behaviour` and `npm:is-undefined` are valid names.
  { pattern: /(^|[:/|#=,;&{}()[\]])(undefined|NaN)([:/|#=,;&{}()[\]]|$)/, ...MISSING },
]

/** Patterns that are usually a mistake but can be intended, such as `parent:null`. They cause a warning. */
const SUSPICIOUS_PATTERNS: readonly Rule[] = [
  { pattern: /(^|[:/|#=,;&{}()[\]])null([:/|#=,;&{}()[\]]|$)/, ...MISSING },
  { pattern: /([^\p{L}\p{N}])(undefined|null|NaN)(\1|$)/u, ...MISSING },
]

/** Matches every name that one of the patterns above matches, so that an ordinary name needs only one test. */
const MAY_MATCH = /\[object | GMT|Invalid Date|undefined|null|NaN/

/**
 * Patterns that are rejected in the result of a `key` function. Its input comes from callers, so the rules are
 * stricter.
 */
const COMPUTED_NAME_PATTERNS: readonly Rule[] = [
  ...INVALID_PATTERNS,
  ...SUSPICIOUS_PATTERNS,
  // An IPv6 address such as `::1` may begin or end with two colons.
  {
    pattern: /(^|[^:])[:|#]\s*$|^\s*:([^:]|$)|^\s*$/,
    problem: 'an empty segment',
    advice: MISSING.advice,
  },
]

/** Validates `value` as a lock name, and returns it. */
export function nameOf(field: string, value: unknown): string {
  return checkName(field, string(field, value))
}

/** Validates `values` as lock names, and returns them. */
export function namesOf(field: string, values: readonly unknown[]): string[] {
  return strings(field, values).map((name, index) => checkName(`${field}[${index}]`, name))
}

/** Validates `value` as a lock name that a `key` function returned, and returns it. */
export function computedNameOf(field: string, value: unknown): string {
  const name = string(field, value)
  const rule = findMatch(COMPUTED_NAME_PATTERNS, name)
  if (rule !== undefined) throw invalid(field, describe(rule, name))
  return name
}

/** Returns the mistake that `name` seems to contain, such as "a missing value". */
export function describeMistake(name: string): string | undefined {
  return findMatch(COMPUTED_NAME_PATTERNS, name)?.problem
}

let isWarned = false

/** Throws if `name` is certainly a mistake. Warns, once per process, if it may be one. */
function checkName(field: string, name: string): string {
  if (!MAY_MATCH.test(name)) return name
  const rule = findMatch(INVALID_PATTERNS, name)
  if (rule !== undefined) throw invalid(field, describe(rule, name))
  const suspicious = isWarned ? undefined : findMatch(SUSPICIOUS_PATTERNS, name)
  if (suspicious !== undefined) {
    isWarned = true
    const message = `the lock name ${describe(suspicious, name)}. All callers that lack the value share one lock.`
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_NAME_DOUBTFUL' })
  }
  return name
}

function findMatch(rules: readonly Rule[], name: string): Rule | undefined {
  return rules.find(({ pattern }) => pattern.test(name))
}

function describe({ problem, advice }: Rule, name: string): string {
  return `${JSON.stringify(excerpt(name))} contains ${problem}. ${advice}`
}
