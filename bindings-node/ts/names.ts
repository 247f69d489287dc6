/**
 * Rejects lock names that were probably built by mistake.
 *
 * Template strings accept any value. `order:${order}` becomes `order:[object Object]`, which is one lock for all
 * orders. `run:${new Date()}` depends on the time zone, so each machine may lock a different name.
 */

import { invalid } from './errors.js'
import { excerpt } from './excerpt.js'
import { optionalString, string, strings } from './input.js'

/** A suspicious pattern, with its description and the advice for the error message. */

interface Rule {
  readonly pattern: RegExp
  readonly problem: string
  readonly advice: string
}

const MISSING = { problem: 'a missing value', advice: 'Check the value before you build the name' }

/** The strings into which JavaScript converts many different values. */
const SHARED_PATTERNS: readonly Rule[] = [
  {
    pattern: /\[object \w+\]/,
    problem: 'an object',
    advice: 'Use one of its properties, such as its id',
  },
  { pattern: /\bInvalid Date\b/, problem: 'an invalid date', advice: MISSING.advice },
]

/** Patterns that are always a mistake. */
const INVALID_PATTERNS: readonly Rule[] = [
  ...SHARED_PATTERNS,
  {
    pattern: / GMT[+-]\d{4} \(/,
    problem: "a date in this machine's time zone",
    advice: 'Use toISOString()',
  },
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
  rejectMatch(field, COMPUTED_NAME_PATTERNS, name)
  return name
}

/** Validates `value` as the name of a run-once job, and returns it. The engine rejects the other missing values. */
export function jobNameOf(field: string, value: unknown): string {
  const name = string(field, value)
  if (MAY_MATCH.test(name)) rejectMatch(field, INVALID_PATTERNS, name)
  return name
}

/** Validates `value` as the optional job ID of a fence, and returns it. The engine rejects missing values. */
export function doneIdOf(field: string, value: unknown): string | undefined {
  const id = optionalString(field, value)
  if (id !== undefined) rejectMatch(field, SHARED_PATTERNS, id)
  return id
}

/** Returns the first `%s` or similar placeholder in `key`. A byte such as `%d0` and a word such as `10%off` do not count. */
export function percentPlaceholderIn(key: string): string | undefined {
  return /%[sdifjo](?![\p{L}\p{N}])/u.exec(key)?.[0]
}

let isWarned = false

/** Throws if `name` is certainly a mistake. Warns, once per process, if it may be one. */
function checkName(field: string, name: string): string {
  if (!MAY_MATCH.test(name)) return name
  rejectMatch(field, INVALID_PATTERNS, name)
  const suspicious = isWarned ? undefined : findMatch(SUSPICIOUS_PATTERNS, name)
  if (suspicious !== undefined) {
    isWarned = true
    const message = `the lock name ${describe(suspicious, name)}. All callers that lack the value share one lock.`
    process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_NAME_DOUBTFUL' })
  }
  return name
}

function rejectMatch(field: string, rules: readonly Rule[], name: string): void {
  const rule = findMatch(rules, name)
  if (rule !== undefined) throw invalid(field, describe(rule, name))
}

function findMatch(rules: readonly Rule[], name: string): Rule | undefined {
  return rules.find(({ pattern }) => pattern.test(name))
}

function describe({ problem, advice }: Rule, name: string): string {
  return `${JSON.stringify(excerpt(name))} contains ${problem}. ${advice}`
}
