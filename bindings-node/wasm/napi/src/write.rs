//! Converts Rust values into JSON for JavaScript.

use std::fmt::Write as _;

use crate::sys::{napi_env, napi_value};
use crate::{Either, Env, Result, ValueType};

/// A type that can be passed to JavaScript.
pub trait ToNapiValue: Sized {
    /// Serializes `value` as JSON.
    ///
    /// # Safety
    /// There are no requirements. The method is `unsafe` only to match the trait in `napi`.
    unsafe fn to_napi_value(env: napi_env, value: Self) -> Result<napi_value>;
}

/// The TypeScript name of a type. Only the real `#[napi]` attribute uses it, to generate declarations.
pub trait TypeName {
    /// Returns the type's name in TypeScript.
    fn type_name() -> &'static str;

    /// Returns the type's JavaScript value type.
    fn value_type() -> ValueType;
}

/// Serializes `value` as JSON.
pub fn json<T: ToNapiValue>(value: T) -> Result<napi_value> {
    // SAFETY: `to_napi_value` has no requirements in this crate.
    unsafe { T::to_napi_value(Env, value) }
}

/// A value that is already serialized.
#[derive(Debug)]
pub struct Json(pub napi_value);

impl ToNapiValue for Json {
    unsafe fn to_napi_value(_: napi_env, value: Self) -> Result<napi_value> {
        Ok(value.0)
    }
}

/// A builder of a JSON object.
#[derive(Debug)]
pub struct Object(String);

impl Object {
    /// Creates an empty object.
    pub fn new(_: napi_env) -> Self {
        Object("{".to_owned())
    }

    /// Adds a field. `key` must not contain characters that need escaping.
    pub fn put<T: ToNapiValue>(&mut self, key: &str, value: T) -> Result<()> {
        if self.0.len() > 1 {
            self.0.push(',');
        }
        // Writing to a `String` cannot fail.
        let _ = write!(self.0, "\"{key}\":{}", json(value)?);
        Ok(())
    }

    /// Returns the finished JSON.
    pub fn end(mut self) -> napi_value {
        self.0.push('}');
        self.0
    }
}

/// Implements `ToNapiValue` for each listed type.
macro_rules! impl_to_json {
    ($($kind:ty: |$value:ident| $json:expr,)*) => {
        $(impl ToNapiValue for $kind {
            unsafe fn to_napi_value(_: napi_env, $value: Self) -> Result<napi_value> {
                Ok($json)
            }
        })*
    };
}

impl_to_json! {
    // Handle 0 means `undefined`, which JSON cannot represent.
    (): |_value| r#"{"$":0}"#.to_owned(),
    bool: |value| value.to_string(),
    u32: |value| value.to_string(),
    i64: |value| value.to_string(),
    // JSON turns `NaN` and the infinities into null. The engine never returns them.
    f64: |value| serde_json::Value::from(value).to_string(),
    &str: |value| serde_json::Value::from(value).to_string(),
    String: |value| serde_json::Value::from(value).to_string(),
}

impl<T: ToNapiValue> ToNapiValue for Option<T> {
    unsafe fn to_napi_value(_: napi_env, value: Self) -> Result<napi_value> {
        value.map_or_else(|| Ok("null".to_owned()), json)
    }
}

impl<T: ToNapiValue> ToNapiValue for Vec<T> {
    unsafe fn to_napi_value(_: napi_env, values: Self) -> Result<napi_value> {
        let mut all = "[".to_owned();
        for value in values {
            if all.len() > 1 {
                all.push(',');
            }
            all += &json(value)?;
        }
        all.push(']');
        Ok(all)
    }
}

impl<A: ToNapiValue, B: ToNapiValue> ToNapiValue for Either<A, B> {
    unsafe fn to_napi_value(_: napi_env, value: Self) -> Result<napi_value> {
        match value {
            Either::A(value) => json(value),
            Either::B(value) => json(value),
        }
    }
}
