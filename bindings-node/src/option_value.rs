//! Converts a JavaScript value by the kind of its option.

use quorlock::option_schema::{OptionKind, OptionSpec, OptionValue};
use quorlock::{Error, Result, span_from_ms};

/// The value of an option in JavaScript.
pub(crate) enum JsValue {
    Number(f64),
    Boolean(bool),
    String(String),
}

impl JsValue {
    pub(crate) fn convert(self, option: &OptionSpec) -> Result<OptionValue> {
        Ok(match (self, option.kind) {
            (JsValue::Number(ms), OptionKind::Duration) => span_from_ms(option.field, ms)?.into(),
            (JsValue::Number(number), _) => count(option.field, number)?.into(),
            (JsValue::Boolean(flag), _) => flag.into(),
            (JsValue::String(path), OptionKind::Path) => OptionValue::Path(path.into()),
            (JsValue::String(text), _) => text.into(),
        })
    }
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
