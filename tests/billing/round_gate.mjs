// The Node.js version of round_gate.py.

import { readFile } from 'node:fs/promises'

export async function waitForRound() {
  await readFile('gate')
}
