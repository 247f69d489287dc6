// Runs the tests in docs/guides/testing.md.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { resolve } from 'node:path'
import { test } from 'node:test'

import { blocksOf } from './markdown.js'

const BINDING = resolve(__dirname, '../..')

/** Returns the JavaScript example of a guide. */
function example(page: string): string {
  const block = blocksOf(`docs/guides/${page}`).find(({ language }) => language === 'js')
  assert.ok(block)
  return block.code
}

test('the tests in the testing guide pass', () => {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    ['--test-reporter=tap', '--input-type=module', '-e', example('testing.md')],
    // A child that inherits NODE_TEST_CONTEXT reports in the test runner's binary format.
    { cwd: BINDING, encoding: 'utf8', env: { ...process.env, NODE_TEST_CONTEXT: undefined } },
  )
  assert.equal(status, 0, stdout + stderr)
  assert.match(stdout, /^# pass 4$/m)
})
