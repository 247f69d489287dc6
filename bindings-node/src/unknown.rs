//! Builds the error for an unknown option, with a suggestion of the option that the caller probably meant.

use napi_derive::napi;
use quorlock::Error;

use crate::failure::Failure;

/// Words in an option name that only state its unit.
const UNITS: [&str; 6] = ["ms", "millis", "milliseconds", "s", "sec", "seconds"];

/// Names that other libraries use for an option, and our name for it, in the form that `normalize` returns.
const SYNONYMS: [(&str, &str); 4] = [
    ("prefix", "keyprefix"),
    ("timeout", "wait"),
    ("username", "user"),
    ("token", "password"),
];

/// Connection settings that Redis clients accept as options.
const URL_PARTS: [&str; 6] = ["password", "username", "user", "host", "port", "db"];

/// The longest key that gets a suggestion, in bytes. Comparing a key takes time in proportion to its length.
const TYPED_BYTES_MAX: usize = 100;

/// Returns the error for the unknown key `typed` in the options object `field`. `known` lists the valid keys.
#[napi]
pub fn unknown_option(field: String, typed: String, known: Vec<String>) -> Failure {
    let is_for_client = known.iter().any(|name| name == "credentials");
    let message = match suggestion(&typed, &known) {
        _ if is_for_client && URL_PARTS.contains(&typed.as_str()) => {
            "belongs in the URL, as in redis://USER:PASSWORD@HOST:PORT/DB".to_owned()
        }
        Some(name) if name.ends_with("Ms") => {
            format!("unknown option. Did you mean {name}, in milliseconds?")
        }
        Some(name) => format!("unknown option. Did you mean {name}?"),
        None => format!("unknown option. The options are {}", known.join(", ")),
    };
    let error = Error::invalid(format!("{field}.{typed}"), message);
    Failure::named(&error, as_typed)
}

/// Returns the key from an error field unchanged, instead of converting it to camel case.
fn as_typed(field: &str) -> String {
    field.rsplit('.').next().unwrap_or(field).to_owned()
}

/// Returns the known option that differs from `typed` only in its case, separators, unit, or a small typo.
fn suggestion<'a>(typed: &str, known: &'a [String]) -> Option<&'a String> {
    if typed.len() > TYPED_BYTES_MAX {
        return None;
    }
    let mut wanted = normalize(typed);
    if let Some((_, name)) = SYNONYMS.iter().find(|(other, _)| *other == wanted) {
        wanted = (*name).to_owned();
    }
    let distance_max = (wanted.len() / 3).min(2);
    // Also compare the plain names, because `normalize` cannot separate the unit in `ttlms`.
    let distance = |name: &str| {
        let plain = strsim::osa_distance(&name.to_lowercase(), &typed.to_lowercase());
        strsim::osa_distance(&normalize(name), &wanted).min(plain)
    };
    known
        .iter()
        .map(|name| (distance(name), name))
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, _)| *distance <= distance_max)
        .map(|(_, name)| name)
}

/// Returns `name` in lowercase, without separators and unit: `ttl` for `ttl_ms`, `ttlMs` and `TTL`.
fn normalize(name: &str) -> String {
    let mut words = vec![String::new()];
    let mut before = ' ';
    for letter in name.chars() {
        if !letter.is_alphanumeric() || (letter.is_uppercase() && before.is_lowercase()) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut().filter(|_| letter.is_alphanumeric()) {
            word.extend(letter.to_lowercase());
        }
        before = letter;
    }
    words.retain(|word| !UNITS.contains(&word.as_str()));
    words.concat()
}
