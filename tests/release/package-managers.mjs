// Runs the commands of docs/install.md with each package manager: `package-managers.mjs DIRECTORY [CLONE]`.
//
// DIRECTORY contains the prebuilt packages, or the one package that was built from CLONE.
import assert from 'node:assert/strict'
import { cpSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { manifest, nativeName, stageNative } from '../../bindings-node/scripts/stage.mjs'
import { Place } from './bundlers/place.mjs'
import { TOOLS } from './bundlers/tools.mjs'

const [directory, clone] = process.argv.slice(2)
const { version } = manifest
const PAGE = readFileSync(new URL('../../docs/install.md', import.meta.url), 'utf8')
  .replaceAll('DIR', './vendor')
  .replaceAll('VERSION', version)

const FILES = {
  'package.json': '{ "private": true }',
  '.yarnrc': 'disable-self-update-check true\n',
  'program.cjs': `const client = new (require('quorlock').Client)('memory://clean')
    client.mutex('a').using((guard) => guard.check()).finally(() => client.close())`,
}

/** @param {string} name */
const packagesOf = (name) => TOOLS.find((tool) => tool.name === name)?.packages ?? assert.fail(name)

/** `row` is the first cell of the page's row. `fromGit` must fail with `error`. */
const MANAGERS = [
  { row: 'Node.js', packages: packagesOf('npm'), runtime: 'node' },
  {
    row: 'pnpm',
    packages: packagesOf('pnpm'),
    runtime: 'node',
    settings: 'pnpm-workspace.yaml',
    fromGit: 'pnpm add --dangerously-allow-all-builds',
    error: /pnpm cannot build quorlock from Git/,
  },
  {
    row: 'Yarn',
    packages: packagesOf('Yarn PnP'),
    runtime: 'yarn node',
    settings: 'package.json',
    fromGit: 'yarn add',
    error: /Invalid URL/,
  },
  {
    row: 'Yarn Classic',
    packages: ['yarn@1.22.22'],
    runtime: 'node',
    settings: 'package.json',
    fromGit: 'yarn add',
    error: /invalid package version|yarn cannot build quorlock from Git/,
  },
  {
    row: 'Bun',
    packages: packagesOf('Bun'),
    runtime: 'bun --no-install',
    settings: 'package.json',
    fromGit: 'bun add --trust',
    error: /bun cannot build quorlock from Git/,
  },
]

/**
 * Returns the commands in a row of the page. The last command installs from the lock file.
 * @param {string} row
 */
function commandsOf(row) {
  const line = PAGE.split('\n').find(
    (line) => line.startsWith(`| ${row} |`) && line.includes('.tgz'),
  )
  assert.ok(line, `docs/install.md has no commands for ${row}`)
  const commands = [...line.matchAll(/`(.+?)`/g)].map((match) => match[1])
  return row === 'Node.js' ? [...commands, 'npm ci'] : commands
}

/**
 * Returns the page's block for a settings file, with one entry for each native package in `vendor`.
 * @param {string} file
 * @param {string} vendor
 */
function settingsFor(file, vendor) {
  const language = file.split('.')[1]
  const block = PAGE.split(`\`\`\`${language}\n`)[1].split('```')[0]
  const platforms = readdirSync(vendor).flatMap(
    (name) => /^quorlock-native-(.+?)-\d/.exec(name)?.[1] ?? [],
  )
  return block.replace(/.*PLATFORM.*/, (entry) =>
    platforms
      .map((platform) => entry.replaceAll('PLATFORM', platform))
      .join(language === 'json' ? ',\n' : '\n'),
  )
}

/**
 * Adds a native package that this machine cannot use, as every release has.
 * @param {Place} place
 */
async function addOtherPlatform(place) {
  const [platform, main] = ['win32-x64', `vendor/quorlock-${version}.tgz`]
  stageNative(join(place.path, 'package'), platform, join(place.path, 'program.cjs'))
  await place.finish(`set -e
    tar -czf vendor/quorlock-native-${platform}-${version}.tgz package
    rm -r package
    tar -xzf ${main}
    npm pkg set --prefix package optionalDependencies.${nativeName(platform)}=${version}
    tar -czf ${main} package
    rm -r package`)
}

for (const { row, packages, runtime, settings, fromGit, error } of MANAGERS) {
  // npm installs the clone directly, which test-from-git.sh tests.
  if (clone && !fromGit) continue

  await test(`${packages[0]} installs Quorlock, and reinstalls it from the lock file`, async (t) => {
    const place = new Place()
    t.after(() => place.remove())
    await place.install(packages, true)
    place.write(FILES)
    const vendor = join(place.path, 'vendor')
    for (const file of readdirSync(directory).filter((name) => name.endsWith('.tgz'))) {
      cpSync(join(directory, file), join(vendor, file))
    }
    if (clone && error) {
      const rejected = place.move('.')
      const { status, said } = await place.run(
        `${fromGit} "quorlock@git+file://${clone}"`,
        rejected,
      )
      assert.notEqual(status, 0, said)
      assert.match(said, error)
    } else {
      await addOtherPlatform(place)
      if (settings) place.write({ [settings]: settingsFor(settings, vendor) })
    }

    const commands = commandsOf(row)
    const acquire = `QUORLOCK_ENGINE=native ${runtime} program.cjs`
    await place.finish([...commands.slice(0, -1), acquire].join(' && '))

    // CI has the project at another path, without the installed files.
    await place.finish('rm -rf node_modules .pnp.* .yarn')
    const checkout = place.move('.')
    await place.finish('rm -r vendor')
    await place.finish(`${commands.at(-1)} && ${acquire}`, checkout)
  })
}
