// Writes one Markdown page for each entry point of the npm package into the directory that the argument names.
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

import { Application, CommentTag, Converter, ReflectionKind } from 'typedoc'

const binding = fileURLToPath(new URL('../../bindings-node/', import.meta.url))
const { exports } = JSON.parse(readFileSync(`${binding}package.json`, 'utf8'))
const entries = Object.entries(exports).filter(([, entry]) => typeof entry !== 'string')

const app = await Application.bootstrapWithPlugins({
  plugin: ['typedoc-plugin-markdown'],
  entryPoints: entries.map(([path]) => `${binding}ts/${path}/index.ts`),
  tsconfig: `${binding}tsconfig.json`,
  out: process.argv[2],
  readme: 'none',
  logLevel: 'Warn',
  // `make check` checks the types.
  skipErrorChecking: true,
  validation: { notExported: false, invalidLink: true },
  disableSources: true,
  excludeExternals: true,
  excludeInternal: true,
  excludePrivate: true,
  preservedTypeAnnotationTags: ['@throws'],
  router: 'module',
  entryFileName: 'modules',
  flattenOutputFiles: true,
  hideBreadcrumbs: true,
  hidePageHeader: true,
  useCodeBlocks: true,
  useCustomAnchors: true,
  customAnchorsFormat: 'curlyBrace',
  useHTMLEncodedBrackets: true,
  parametersFormat: 'table',
  interfacePropertiesFormat: 'table',
  classPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  typeAliasPropertiesFormat: 'table',
  propertyMembersFormat: 'table',
  tableColumnSettings: { hideInherited: true, hideModifiers: true, hideOverrides: true },
})

// TypeDoc names a module after its source file. Use the name that users import instead.
app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => {
  for (const module of project.getChildrenByKind(ReflectionKind.Module)) {
    module.name = module.name === 'index' ? 'quorlock' : `quorlock/${module.name}`
  }
  for (const { comment } of Object.values(project.reflections)) {
    if (comment) listErrors(comment)
  }
})

/** Merges the `@throws {Type}` tags into one list. The Markdown plugin would omit the types. */
function listErrors(comment) {
  const items = comment
    .getTags('@throws')
    .flatMap(({ typeAnnotation = '', content }) => [
      { kind: 'text', text: `- ${typeAnnotation.replace(/^\{(.*)\}$/, '`$1` ')}` },
      ...content,
      { kind: 'text', text: '\n' },
    ])
  if (items.length === 0) return
  comment.removeTags('@throws')
  comment.blockTags.push(new CommentTag('@throws', items))
}

const project = await app.convert()
if (project) {
  app.validate(project)
  await app.generateOutputs(project)
}
if (!project || app.logger.hasErrors() || app.logger.hasWarnings()) process.exitCode = 1
