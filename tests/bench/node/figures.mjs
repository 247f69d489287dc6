// Figures, medians, and how they are shown.

export const median = (values) => {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor(sorted.length / 2)] ?? NaN
}

/** All figures of a run. */
export class Figures {
  #rows = []

  add(bench, who, measure, value, unit) {
    this.#rows.push({ bench, who, measure, value: Number(value.toPrecision(4)), unit })
  }

  /** One table per benchmark: a line for each contender. */
  print() {
    for (const bench of new Set(this.#rows.map((row) => row.bench))) {
      const rows = this.#rows.filter((row) => row.bench === bench)
      const measures = [...new Set(rows.map((row) => row.measure))]
      console.log(`\n${bench}`)
      const table = {}
      for (const who of new Set(rows.map((row) => row.who))) {
        const cell = (measure) => rows.find((row) => row.who === who && row.measure === measure)
        table[who] = Object.fromEntries(
          measures.map((measure) => {
            const row = cell(measure)
            return [`${measure} ${row?.unit ?? ''}`.trim(), row?.value ?? '-']
          }),
        )
      }
      console.table(table)
    }
  }
}
