//! Detects a missing value in the ID of work that runs only once, such as `payment:None`.
//!
//! All work without that value would share one ID, and only the first would run. IDs pass between languages, so every
//! client knows the words of all languages. A random Base64 ID can contain such a word too, so a word counts only
//! between separators, and a short word only where Base64 is ruled out.

use crate::error::{Error, Result, excerpt};

/// How Python, JavaScript, JSON, C and Rust format a missing value.
const WORDS: [&str; 3] = ["None", "undefined", "null"];
/// How they format an invalid number, and how pandas formats an empty cell.
const SHORT_WORDS: [&str; 4] = ["NaN", "nan", "NaT", "<NA>"];
/// The separators that appear neither in Base64 nor within a phrase.
const DELIMITERS: &[u8] = b":|#,;&{}()[]";

/// The start of the queue adapters' own records. Their names end in the queue's job ID, which is already unique.
const ADAPTER_PREFIX: &str = "quorlock_ticket_";

/// Returns an error for `field` if `id` contains a missing value.
pub fn reject_missing_id(field: &'static str, id: &str) -> Result<()> {
    let problem = match missing_word(id) {
        _ if id.starts_with(ADAPTER_PREFIX) => return Ok(()),
        Some(word) => format!("contains the missing value {word}"),
        None if ends_in_empty_segment(id) => "ends in an empty segment".to_owned(),
        None => return Ok(()),
    };
    let message = format!(
        "is {:?}, which {problem}. All jobs without that value would count as one job, and only the first would \
         run. Check the value before you build the ID. If one shared job is intended, use another word, such as \"all\"",
        excerpt(id)
    );
    Err(Error::invalid(field, message))
}

/// Returns the first word that stands for a whole value in `id`.
fn missing_word(id: &str) -> Option<&'static str> {
    WORDS.into_iter().chain(SHORT_WORDS).find(|word| {
        let is_value = |(at, _)| {
            let (before, after) = (&id.as_bytes()[..at], &id.as_bytes()[at + word.len()..]);
            match *word {
                "None" | "<NA>" => is_separated(before, after),
                "undefined" if at == 0 => is_separated(before, after),
                "undefined" | "null" => {
                    is_separated(before, after) && !starts_phrase(before, after)
                }
                _ => is_delimited(before, after) || is_after_one_word(before, after),
            }
        };
        // Nearly every ID ends at the first test.
        id.contains(word) && id.match_indices(word).any(is_value)
    })
}

/// Returns true if the word between `before` and `after` is not part of a longer word, or of a sentence.
fn is_separated(before: &[u8], after: &[u8]) -> bool {
    let is_separator = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric();
    let is_sentence = matches!(after, [b' ', next, ..] if next.is_ascii_lowercase());
    before.last().is_none_or(is_separator) && after.first().is_none_or(is_separator) && !is_sentence
}

/// Returns true for a phrase such as `job:null-check`, but not for `pay-null-eur`.
fn starts_phrase(before: &[u8], after: &[u8]) -> bool {
    matches!(after, [joint @ (b'-' | b'_'), next, ..] if next.is_ascii_alphabetic() && before.last() != Some(joint))
}

fn is_delimited(before: &[u8], after: &[u8]) -> bool {
    let is_delimiter = |byte: &u8| DELIMITERS.contains(byte);
    before.last().is_none_or(is_delimiter) && after.first().is_none_or(is_delimiter)
}

/// Returns true for an ID such as `payment-nan`, which is not Base64.
fn is_after_one_word(before: &[u8], after: &[u8]) -> bool {
    let is_word = |word: &[u8]| word.iter().all(u8::is_ascii_lowercase);
    matches!(before, [word @ .., b'-' | b'_' | b'.' | b'/' | b'='] if is_word(word))
        && is_separated(before, after)
}

/// An IPv6 address may end in two colons.
fn ends_in_empty_segment(id: &str) -> bool {
    let id = id.trim_end();
    id.ends_with([':', '|']) && !id.ends_with("::")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_are_rejected() {
        let ids = "None payment:None payment-undefined payment_null payment.None payment/null payment:None:1 \
                   payment-None-1 payment:undefined-2 pay-undefined-eur shop=None&id=4 payment:(null) {None}:charge \
                   payment:NaN payment-NaN payment:nan:7 day:NaT row:<NA> payment: None-charge payment:None_eur invoice-None.pdf pay:undefined@shop undefined-payment \
                   payment-nan payment_NaT payment-<NA> None:charge files/None/a \
                   pay-cus_NffrFeUfNV2Hib-None ids:['None']";
        for id in ids.split(' ').chain(["Order None", "payment: "]) {
            let error = reject_missing_id("name", id).expect_err(id);
            assert_eq!(error.field(), Some("name"));
        }
    }

    #[test]
    fn real_ids_are_accepted() {
        let ids = "payment:42 book:Nonesuch tag:undefined-behaviour job:null-check annulled nullable:1 plan:none \
                   lang:zh-min-nan banana id:V1StGXR8_Z5jdHi6B-NaN id:V1StGXR8/nan id:YWJjZA== id:V1StGXR8_Z5jdHi6B- \
                   ip:2001:db8:: path:/reports/ lang:C# null-check énull nullé quorlock_ticket_ran:sync-None";
        for id in ids.split(' ').chain(["poll:None of these"]) {
            assert!(reject_missing_id("name", id).is_ok(), "{id}");
        }
    }
}
