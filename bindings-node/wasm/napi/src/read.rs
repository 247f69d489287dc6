//! Converts the JSON arguments of a call into Rust values.

use std::rc::Rc;

use serde_json::Value;

use crate::{Either, Error, Result, table};

/// A type that can be read from a JavaScript value.
pub trait FromNapiValue: Sized {
    /// Converts `value`, or returns `None` if it has a different type.
    fn from_json(value: &Value) -> Option<Self>;
}

/// Reads the field `key` of `object`. A missing field is read as null.
pub fn field<T: FromNapiValue>(object: &Value, key: &str) -> Option<T> {
    T::from_json(object.get(key).unwrap_or(&Value::Null))
}

/// Parses a JSON array. Returns an empty vector if `json` is malformed.
pub fn read(json: &[u8]) -> Vec<Value> {
    serde_json::from_slice(json).unwrap_or_default()
}

/// The arguments of one call.
#[derive(Debug, Clone, Copy)]
pub struct Arguments<'a>(pub &'a [Value]);

impl Arguments<'_> {
    /// Reads the argument at `index`. A missing argument is read as null.
    pub fn value<T: FromNapiValue>(&self, index: usize) -> Result<T> {
        let value = self.0.get(index).unwrap_or(&Value::Null);
        T::from_json(value).ok_or_else(|| Error(format!("argument {index} has the wrong type")))
    }

    /// Returns the object whose handle is the argument at `index`.
    pub fn object<T: 'static>(&self, index: usize) -> Result<Rc<T>> {
        let number = self.value::<u32>(index)?;
        table::get(number).ok_or_else(|| Error(format!("argument {index} is not a valid handle")))
    }
}

impl FromNapiValue for bool {
    fn from_json(value: &Value) -> Option<Self> {
        value.as_bool()
    }
}

impl FromNapiValue for String {
    fn from_json(value: &Value) -> Option<Self> {
        value.as_str().map(str::to_owned)
    }
}

impl FromNapiValue for f64 {
    /// Also accepts `NaN` and the infinities, which arrive as strings, so that the engine can reject them with a clear
    /// error.
    fn from_json(value: &Value) -> Option<Self> {
        match value.as_str() {
            Some("NaN") => Some(f64::NAN),
            Some("Infinity") => Some(f64::INFINITY),
            Some("-Infinity") => Some(f64::NEG_INFINITY),
            _ => value.as_f64(),
        }
    }
}

impl FromNapiValue for i64 {
    fn from_json(value: &Value) -> Option<Self> {
        value.as_i64()
    }
}

impl FromNapiValue for u32 {
    fn from_json(value: &Value) -> Option<Self> {
        value.as_u64()?.try_into().ok()
    }
}

impl<T: FromNapiValue> FromNapiValue for Option<T> {
    fn from_json(value: &Value) -> Option<Self> {
        match value {
            Value::Null => Some(None),
            value => T::from_json(value).map(Some),
        }
    }
}

impl<T: FromNapiValue> FromNapiValue for Vec<T> {
    fn from_json(value: &Value) -> Option<Self> {
        value.as_array()?.iter().map(T::from_json).collect()
    }
}

impl<A: FromNapiValue, B: FromNapiValue> FromNapiValue for Either<A, B> {
    fn from_json(value: &Value) -> Option<Self> {
        let first = A::from_json(value).map(Either::A);
        first.or_else(|| B::from_json(value).map(Either::B))
    }
}
