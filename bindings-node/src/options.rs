//! Passes options from JavaScript to the engine.
//!
//! `ts/options.ts` has already checked the JavaScript type of each value. This file converts a value by the kind of its
//! option. The engine decides defaults and ranges. The structs with one field per option are generated.

use quorlock::option_schema::{OptionKind, OptionSpec, OptionValue};
use quorlock::{AcquireOptions, ClientBuilder, Error, Result, span_from_ms};

pub(crate) use crate::option_structs::{NativeClientOptions, NativeTerms};

/// The value of an option in JavaScript.
pub(crate) enum JsValue {
    Number(f64),
    Boolean(bool),
    String(String),
}

impl JsValue {
    fn convert(self, option: &OptionSpec) -> Result<OptionValue> {
        Ok(match (self, option.kind) {
            (JsValue::Number(ms), OptionKind::Duration) => span_from_ms(option.field, ms)?.into(),
            (JsValue::Number(number), _) => count(option.field, number)?.into(),
            (JsValue::Boolean(flag), _) => flag.into(),
            (JsValue::String(path), OptionKind::Path) => OptionValue::Path(path.into()),
            (JsValue::String(text), _) => text.into(),
        })
    }
}

/// Returns a builder with the given client options.
pub(crate) fn client_builder(options: NativeClientOptions) -> Result<ClientBuilder> {
    let mut builder = ClientBuilder::default().language("node");
    for (name, value) in options.into_values() {
        if let Some(value) = value {
            builder.set(name, |option| value.convert(option))?;
        }
    }
    Ok(builder)
}

/// Converts the options of a call that acquires a lock.
pub(crate) fn acquire_options(given: Option<NativeTerms>) -> Result<AcquireOptions> {
    let mut options = AcquireOptions::new();
    for (name, value) in given.into_iter().flat_map(NativeTerms::into_values) {
        if let Some(value) = value {
            options.set(name, |option| value.convert(option))?;
        }
    }
    Ok(options)
}

/// Converts a JavaScript number to a count. Returns an error for `field` unless it is an integer that fits.
pub(crate) fn count(field: &str, number: f64) -> Result<u32> {
    if number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number) {
        return Ok(number as u32);
    }
    let problem = match number {
        ..0.0 => "must not be negative",
        _ if number > f64::from(u32::MAX) => "is too large",
        _ => "must be an integer",
    };
    Err(Error::invalid(field, problem))
}
