// Makes the main npm package smaller without changing its behaviour or the documentation that editors show.
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gunzipSync } from 'node:zlib'

import zopfli from '@gfx/zopfli'
import ts from 'typescript'

import { manifest } from './stage.mjs'

/** Removes the comments from the compiled JavaScript in `folder`, and the declarations that users cannot import. */
export function trim(folder) {
  const reachable = publicDeclarations(folder)
  const printer = ts.createPrinter({ removeComments: true, newLine: ts.NewLineKind.LineFeed })
  for (const name of readdirSync(join(folder, 'dist'), { recursive: true })) {
    const file = join(folder, 'dist', name)
    if (/\.d\.[cm]?ts$/.test(name) && !reachable.has(file)) {
      rmSync(file)
    } else if (/\.c?js$/.test(name)) {
      // Names and indentation are kept, so that stack traces and debuggers stay readable.
      const source = ts.createSourceFile(file, readFileSync(file, 'utf8'), ts.ScriptTarget.Latest)
      writeFileSync(file, printer.printFile(source))
    }
  }
}

/** Compresses `tarball` again with Zopfli, which writes standard gzip that is about 5% smaller than npm's. */
export async function recompress(tarball) {
  const archive = gunzipSync(readFileSync(tarball))
  const compressed = await zopfli.gzipAsync(archive, { numiterations: 5 })
  if (!gunzipSync(compressed).equals(archive)) throw new Error(`Zopfli corrupted ${tarball}`)
  writeFileSync(tarball, compressed)
}

/** Returns the declaration files of the entry points, and all declaration files that they import. */
function publicDeclarations(folder) {
  const entries = Object.values(manifest.exports).filter((entry) => typeof entry !== 'string')
  const files = new Set(
    entries.flatMap((entry) => Object.values(entry).map(({ types }) => join(folder, types))),
  )
  // The loop also visits the files that it adds.
  for (const file of files) {
    for (const { fileName } of ts.preProcessFile(readFileSync(file, 'utf8')).importedFiles) {
      if (fileName.startsWith('.')) {
        files.add(join(dirname(file), fileName.replace(/\.([cm]?)js$/, '.d.$1ts')))
      }
    }
  }
  return files
}
