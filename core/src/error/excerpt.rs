//! Shortens oversized user input for messages. Python and TypeScript have the same function.

use std::borrow::Cow;

/// The longest string that a message quotes in full, in bytes. Every valid lock name fits.
const WHOLE_BYTES_MAX: usize = 1024;

/// The number of characters that are quoted from a longer string. A ticket's secret starts after them.
const START_CHARACTERS: usize = 40;

/// Returns `text`, or its start followed by `...` if it is oversized.
///
/// Decide whether `text` is a secret first, because its start may not look like one.
pub fn excerpt(text: &str) -> Cow<'_, str> {
    if text.len() <= WHOLE_BYTES_MAX {
        return text.into();
    }
    let start = text.chars().take(START_CHARACTERS);
    start.chain("...".chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_oversized_strings_are_cut_and_only_between_characters() {
        let longest = "🔒".repeat(256);
        assert_eq!(excerpt(&longest), longest);
        let start = format!("a{}...", "🔒".repeat(39));
        assert_eq!(excerpt(&format!("a{longest}")), start);
    }
}
