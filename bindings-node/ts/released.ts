/** Completes the result of a release. */

import type { Released } from './reports.js'

/** @internal Returns `report`, or the usual result. The engine omits that result, which is faster to create here. */
export function releasedOf(report: Released | undefined): Released {
  return report ?? { result: 'released', nodes: [] }
}
