// The tools of docs/install.md that npm packages are used with, and how each is used. `bundlers.mjs` runs them.

/**
 * A way to use a tool. In its texts `LINE` stands for the line that it needs, which is left out once.
 * @typedef {object} Way
 * @property {string} [line] what it needs; nothing, where there is none
 * @property {Record<string, string>} [files] written first
 * @property {string} [build] a command
 * @property {string} run a command that says that it took a lock
 * @property {string} [page] the command is a server, and says so on this page
 * @property {string} [moved] what `build` made, which has to run without the folder around it
 */

/**
 * A tool. Where it installs packages itself, its texts have `MAIN` for the file of the main package, and `NATIVES` for the
 * native ones by their names, as no registry may have them yet.
 * @typedef {object} Tool
 * @property {string} name as the documentation has it
 * @property {string[]} packages what is installed for it, itself first
 * @property {Record<string, string>} [files] written before `install`
 * @property {string} [install] how it installs `MAIN`
 * @property {Record<string, string>} [elsewhere] written before `omit`
 * @property {string} [omit] how it leaves the native package out
 * @property {Way[]} ways
 * @property {string} [example] runs a program of examples/node
 * @property {string} [worker] serves examples/node/cloudflare
 */

/** What a program says that has a lock. */
export const TAKEN = 'took a lock'

const TEST = `test('takes a lock', async () => {
  const client = new Client(['memory://clean'])
  expect(await client.mutex('a').using((guard) => guard.isHeld)).toBe(true)
  await client.close()
  console.log('${TAKEN}')
})`

const PAGES = {
  'app/layout.js': 'export default ({ children }) => <html><body>{children}</body></html>',
  'app/lock/route.js': `import { Client } from 'quorlock'
    export const dynamic = 'force-dynamic'
    const client = new Client(['memory://clean'])
    export const GET = () =>
      client.mutex('a').using((guard) => new Response(guard.isHeld ? '${TAKEN}' : 'no lock'))`,
}

const ROLLUP = `import commonjs from '@rollup/plugin-commonjs'
  import json from '@rollup/plugin-json'
  import resolve from '@rollup/plugin-node-resolve'
  export default { input: 'program.mjs', output: { dir: 'out' }, plugins: [resolve(), commonjs(), json()] }`

/** @type {Tool[]} */
export const TOOLS = [
  {
    name: 'Next.js',
    packages: ['next@16.5.3', 'react@19.3.1', 'react-dom@19.3.1'],
    ways: [
      { files: PAGES, build: 'next build', run: 'next start --hostname 127.0.0.1', page: '/lock' },
      {
        line: "serverExternalPackages: ['quorlock']",
        files: { ...PAGES, 'next.config.js': "module.exports = { output: 'standalone', LINE }" },
        build: 'next build',
        moved: '.next/standalone',
        run: 'node server.js',
        page: '/lock',
      },
    ],
  },
  {
    name: 'esbuild',
    packages: ['esbuild@0.28.2'],
    ways: [
      {
        build: 'esbuild program.mjs --bundle --platform=node --outfile=out/program.cjs',
        run: 'node out/program.cjs',
      },
      {
        line: '--external:quorlock',
        build:
          'esbuild program.mjs --bundle --platform=node --format=esm --outfile=out/program.mjs LINE',
        run: 'node out/program.mjs',
      },
    ],
  },
  {
    name: 'webpack',
    packages: ['webpack@5.114.6', 'webpack-cli@8.1.2'],
    ways: [
      {
        build: 'webpack --target node --mode production --entry ./program.mjs --output-path out',
        run: 'node out/main.js',
      },
    ],
  },
  {
    name: 'Vite',
    packages: ['vite@8.4.6'],
    ways: [
      { build: 'vite build --ssr program.mjs --outDir out', run: 'node out/program.mjs' },
      {
        files: { 'vite.config.mjs': 'export default { ssr: { noExternal: true } }' },
        build: 'vite build --ssr program.mjs --outDir out',
        run: 'node out/program.mjs',
      },
    ],
  },
  {
    name: 'Rollup',
    packages: [
      'rollup@5.2.1',
      '@rollup/plugin-commonjs@29.1.2',
      '@rollup/plugin-json@6.2.0',
      '@rollup/plugin-node-resolve@16.1.0',
    ],
    ways: [
      {
        files: { 'rollup.config.mjs': ROLLUP },
        build: 'rollup --config --entryFileNames program.mjs',
        run: 'node out/program.mjs',
      },
    ],
  },
  {
    name: 'Jest',
    packages: ['jest@30.5.2'],
    ways: [
      { files: { 'a.test.js': `const { Client } = require('quorlock')\n${TEST}` }, run: 'jest' },
    ],
  },
  {
    name: 'Vitest',
    packages: ['vitest@5.1.2'],
    ways: [
      {
        files: { 'a.test.js': `import { Client } from 'quorlock'\n${TEST}` },
        run: 'vitest run --globals',
      },
    ],
  },
  {
    name: 'npm',
    packages: ['npm@12.2.3'],
    files: { 'package.json': '{ "private": true, "overrides": NATIVES }' },
    install: 'npm install MAIN',
    omit: 'npm install --omit=optional',
    ways: [{ run: 'node program.mjs' }],
  },
  {
    name: 'pnpm',
    packages: ['pnpm@12.32.0'],
    files: {
      'package.json': '{ "private": true }',
      'pnpm-workspace.yaml': 'storeDir: .store\noverrides: NATIVES\n',
    },
    install: 'pnpm add MAIN',
    omit: 'pnpm install --no-optional',
    ways: [{ run: 'node program.mjs' }],
  },
  {
    name: 'Yarn PnP',
    packages: ['@yarnpkg/cli-dist@4.19.0'],
    files: {
      'package.json': '{ "private": true, "type": "module", "resolutions": NATIVES }',
      'yarn.lock': '',
    },
    install: 'yarn add quorlock@file:MAIN',
    elsewhere: { '.yarnrc.yml': 'supportedArchitectures: { os: [none] }\n' },
    omit: 'yarn install',
    ways: [{ run: 'yarn node program.mjs' }],
  },
  {
    name: 'Bun',
    packages: ['bun@1.5.0'],
    files: { 'package.json': '{ "private": true, "overrides": NATIVES }' },
    install: 'bun add MAIN',
    omit: 'rm -rf node_modules && bun install --omit=optional',
    ways: [
      { run: 'bun program.mjs' },
      { build: 'bun build --target=bun program.mjs --outdir=out', run: 'bun out/program.js' },
      {
        line: '--external=quorlock',
        build: 'bun build --target=node program.mjs --outdir=out LINE',
        run: 'node out/program.js',
      },
    ],
    example: 'bun bun.mjs',
  },
  {
    name: 'Deno',
    packages: ['deno@2.9.11'],
    ways: [
      { line: '--allow-ffi --allow-sys', run: 'deno run LINE program.mjs' },
      // As WebAssembly.
      { line: '--allow-read --allow-sys', run: 'deno run LINE program.mjs' },
    ],
    example: 'deno run --allow-env --allow-read --allow-sys --allow-net deno.mjs',
  },
  {
    name: 'Wrangler',
    packages: ['wrangler@4.180.0'],
    ways: [],
    worker: 'wrangler dev --local --ip 127.0.0.1 --port $PORT --inspector-port 0',
  },
]
