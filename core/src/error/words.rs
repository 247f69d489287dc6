//! A macro that gives each variant of a public enum a stable name, for logs, JSON and the bindings.

/// Declares `name()` and `NAMES` inside the `impl` of an enum. The match is exhaustive, so `NAMES` is always complete.
/// Tests compare `NAMES` with the bindings through `tests/vectors`.
macro_rules! words {
    ($(#[$doc:meta])* &$me:ident; $($value:pat => $word:literal,)*) => {
        /// All values that `name` can return.
        pub const NAMES: &'static [&'static str] = &[$($word),*];

        $(#[$doc])*
        pub const fn name(&$me) -> &'static str {
            match $me { $($value => $word,)* }
        }
    };
    ($(#[$doc:meta])* $me:ident; $($value:pat => $word:literal,)*) => {
        /// All values that `name` can return.
        pub const NAMES: &'static [&'static str] = &[$($word),*];

        $(#[$doc])*
        pub const fn name($me) -> &'static str {
            match $me { $($value => $word,)* }
        }
    };
}

pub(crate) use words;
