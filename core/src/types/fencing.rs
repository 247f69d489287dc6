//! Fencing tokens, and the client option that turns them on or off.
//!
//! A holder that pauses can lose its lock without noticing. Its fencing token lets a database reject its late writes.

use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result};

/// A number that strictly increases with each successive holder of a lock.
///
/// Send the token with every write that you make under the lock. The storage system must reject a token that is smaller
/// than the largest it has seen. It may accept an equal token only from the same lease.
///
/// Tokens are below 2^53, so a JavaScript number represents them exactly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// The exclusive upper bound of all tokens: 2^53.
    pub const LIMIT: u64 = 1 << 53;

    /// Creates a token from `number`. Returns `None` if `number` is 0 or at least [`FencingToken::LIMIT`].
    pub fn new(number: u64) -> Option<Self> {
        (1..Self::LIMIT)
            .contains(&number)
            .then_some(FencingToken(number))
    }

    /// Returns the token as an integer.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Whether a client issues a [`FencingToken`] with each lock.
///
/// This enum is exhaustive: no variant will be added, so you can match it without `_`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fencing {
    /// Issues tokens if a majority of nodes allow scripts and sorted set commands. This is the default.
    #[default]
    Auto,
    /// Always issues tokens. An acquisition that cannot get a token fails with a `Config` error.
    Required,
    /// Never issues tokens, which saves one server command per acquisition.
    Off,
}

impl FromStr for Fencing {
    type Err = Error;

    /// Parses `auto`, `required` or `off`.
    fn from_str(text: &str) -> Result<Self> {
        match text {
            "auto" => Ok(Fencing::Auto),
            "required" => Ok(Fencing::Required),
            "off" => Ok(Fencing::Off),
            _ => Err(Error::invalid("fencing", "must be auto, required or off")),
        }
    }
}
