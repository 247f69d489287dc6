/** Shortens oversized user input for messages, as the engine does. */

/** The longest string that a message quotes in full. Every valid lock name fits. */
const WHOLE_LENGTH_MAX = 1024

/** The number of characters that are quoted from a longer string. A ticket's secret starts after them. */
const START_CHARACTERS = 40

/** Returns `text`, or its start followed by `...` if it is oversized. Never splits a surrogate pair. */
export function excerpt(text: string): string {
  if (text.length <= WHOLE_LENGTH_MAX) return text
  const characters = Array.from(text.slice(0, 2 * START_CHARACTERS))
  return `${characters.slice(0, START_CHARACTERS).join('')}...`
}
