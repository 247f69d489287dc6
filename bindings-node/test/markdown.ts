/** Finds the TypeScript and JavaScript code blocks in the repository's Markdown pages. */

import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, posix, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'

/** The root directory of the repository. */
export const ROOT = resolve(__dirname, '../../..')

/** One fenced code block. */
export interface Block {
  /** The path of the page, relative to the repository root. */
  readonly page: string
  /** The line number of the opening fence. */
  readonly line: number
  readonly language: 'ts' | 'js'
  readonly code: string
  /** The path of the dedicated test, from a preceding `<!-- test: PATH -->` line. */
  readonly test: string | undefined
  /** Whether the line `<!-- needs a cloud account -->` precedes the block. */
  readonly needsCloud: boolean
}

const GENERATED_DIRECTORIES = new Set(['node_modules', 'target', 'build', 'dist', 'site'])
const FENCE = /^(?: *<!-- (.*) -->\n+)?( *)```(ts|typescript|js|javascript)\b.*\n([^]*?)^ *```/gm
const LOCALHOST = /redis:\/\/localhost(?![\w.:-])/g

/** Returns the paths of all Markdown pages below `directory`, relative to the repository root. */
export function pages(directory = ''): string[] {
  return readdirSync(join(ROOT, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = posix.join(directory, entry.name)
    if (entry.name.startsWith('.') || GENERATED_DIRECTORIES.has(entry.name)) return []
    if (entry.isDirectory()) return pages(path)
    return path.endsWith('.md') ? [path] : []
  })
}

/** Returns the TypeScript and JavaScript blocks of `page`, in order, with `redis://localhost` spelt out. */
export function blocksOf(page: string): Block[] {
  const text = readFileSync(join(ROOT, page), 'utf8')
  return [...text.matchAll(FENCE)].map((match) => {
    const [, comment = '', indent = '', language = '', code = ''] = match
    return {
      page,
      line: text.slice(0, text.indexOf('```', match.index)).split('\n').length,
      language: language.startsWith('t') ? 'ts' : 'js',
      code: code
        .replace(new RegExp(`^${indent}`, 'gm'), '')
        .replace(LOCALHOST, 'redis://127.0.0.1:6379'),
      test: /^test: (\S+)$/.exec(comment)?.[1],
      needsCloud: comment === 'needs a cloud account',
    }
  })
}

/** Returns the file name in a first line such as `// locks.ts`. */
export function declaredName(block: Block): string | undefined {
  return /^\/\/ ([\w.-]+\.[cm]?[jt]s)\n/.exec(block.code)?.[1]
}

/**
 * Imports JavaScript source code as an ES module that can use the repository's packages.
 * `files` has the source code of other modules that it can import, by file name.
 */
export async function importExample<Exports>(
  code: string,
  files: Readonly<Record<string, string>> = {},
): Promise<Exports> {
  const directory = mkdtempSync(join(ROOT, 'bindings-node/build/example-'))
  try {
    writeFileSync(join(directory, 'package.json'), '{ "type": "module" }')
    for (const [name, source] of Object.entries(files)) writeFileSync(join(directory, name), source)
    const file = join(directory, 'example.mjs')
    writeFileSync(file, code)
    return (await import(pathToFileURL(file).href)) as Exports
  } finally {
    rmSync(directory, { recursive: true })
  }
}
