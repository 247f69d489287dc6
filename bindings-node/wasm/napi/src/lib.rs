//! Replaces the `napi` crate in the WebAssembly build. It has the names that the binding uses, but its values are JSON.
//!
//! The binding's source is therefore shared between both builds, and a call crosses into WebAssembly only once, however
//! many values it has. Class instances stay in the module: JavaScript holds numeric handles and frees them explicitly.

mod read;
mod table;
mod write;

use std::fmt;

pub use read::{Arguments, field, read};
pub use serde_json::Value;
pub use table::{Answered, Class, call, forget, keep};
pub use write::{Json, Object, json};

/// The conversion traits, at the path that `napi` uses.
pub mod bindgen_prelude {
    pub use crate::read::FromNapiValue;
    pub use crate::write::{ToNapiValue, TypeName};
}

/// Replacements for the raw Node-API types.
pub mod sys {
    /// The environment, of which there is only one.
    #[allow(non_camel_case_types, reason = "as napi calls it")]
    pub type napi_env = crate::Env;
    /// A value, serialized as JSON.
    #[allow(non_camel_case_types, reason = "as napi calls it")]
    pub type napi_value = String;
}

/// The JavaScript environment. It has no state in this build.
#[derive(Debug, Clone, Copy)]
pub struct Env;

/// The JavaScript type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// An object or an array.
    Object,
}

/// A value of one of two types.
#[derive(Debug)]
pub enum Either<A, B> {
    /// A value of the first type.
    A(A),
    /// A value of the second type.
    B(B),
}

/// A malformed call, which indicates a bug in the package's JavaScript.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(String);

impl Error {
    /// Returns the error for an unknown function, method or object.
    pub fn unknown(name: &str) -> Self {
        Error(format!("unknown function, method or object: {name}"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a call or conversion.
pub type Result<T, E = Error> = std::result::Result<T, E>;

#[cfg(test)]
mod tests;
