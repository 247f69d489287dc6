//! Detects a missing value in the ID of work that runs only once, such as `payment:None`.
//!
//! All work without that value would share one ID, and only the first would run. IDs pass between languages, so every
//! client knows the words of all languages. A random Base64 ID can contain such a word too, so a word counts only
//! between separators, and a short word only between separators that Base64 does not use.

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
    let appears = |word: &str, is_value: fn(&[u8], &[u8]) -> bool| {
        let parts = |(at, _)| (&id.as_bytes()[..at], &id.as_bytes()[at + word.len()..]);
        // Nearly every ID ends here.
        id.contains(word)
            && (id.match_indices(word).map(parts)).any(|(before, after)| is_value(before, after))
    };
    let word = WORDS.into_iter().find(|word| appears(word, is_separated));
    word.or_else(|| (SHORT_WORDS.into_iter()).find(|word| appears(word, is_delimited)))
        .or_else(|| appears("NaN", is_in_lowercase_name).then_some("NaN"))
}

/// Returns true if the word between `before` and `after` is a value, and not part of a phrase such as `null-check`.
fn is_separated(before: &[u8], after: &[u8]) -> bool {
    let is_separator = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric();
    let ends_value = match after {
        [] => true,
        [next, ..] if DELIMITERS.contains(next) || b"/='\"".contains(next) => true,
        [b' ', ..] => false,
        [next, rest @ ..] => {
            let starts_phrase = rest.first().is_some_and(u8::is_ascii_alphabetic);
            is_separator(next) && (before.last() == Some(next) || !starts_phrase)
        }
    };
    before.last().is_none_or(is_separator) && ends_value
}

fn is_delimited(before: &[u8], after: &[u8]) -> bool {
    let is_delimiter = |byte: &u8| DELIMITERS.contains(byte);
    before.last().is_none_or(is_delimiter) && after.first().is_none_or(is_delimiter)
}

/// Works like [`is_separated`] for a name without other capital letters, which is not Base64.
fn is_in_lowercase_name(before: &[u8], after: &[u8]) -> bool {
    is_separated(before, after) && !before.iter().chain(after).any(u8::is_ascii_uppercase)
}

/// An IPv6 address may end in two colons.
fn ends_in_empty_segment(id: &str) -> bool {
    let id = id.trim_end();
    id.ends_with([':', '|', '#']) && !id.ends_with("::")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_are_rejected() {
        let ids = "None payment:None payment-undefined payment_null payment.None payment/null payment:None:1 \
                   payment-None-1 payment:undefined-2 pay-undefined-eur shop=None&id=4 payment:(null) {None}:charge \
                   payment:NaN payment-NaN payment:nan:7 day:NaT row:<NA> payment: payment# None:charge files/None/a \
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
                   ip:2001:db8:: path:/reports/ énull nullé quorlock_ticket_ran:sync-None";
        for id in ids.split(' ').chain(["poll:None of these"]) {
            assert!(reject_missing_id("name", id).is_ok(), "{id}");
        }
    }
}
