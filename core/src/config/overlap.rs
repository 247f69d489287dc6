//! The `overlap` option of a schedule.

use std::str::FromStr;

use crate::error::{Error, Result, words};

/// What a schedule does with a firing while an earlier firing is unfinished. Runs never overlap in any case.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Overlap {
    /// Every firing waits, and the oldest runs first.
    #[default]
    Wait,
    /// A firing is skipped if an earlier one runs. An interrupted firing is dropped when a newer one starts.
    Skip,
    /// Only the newest firing waits. A firing that has not started is skipped once a newer one is called.
    Latest,
}

impl Overlap {
    words! {
        /// Returns the value as a stable lower-case name.
        self;
        Overlap::Wait => "wait",
        Overlap::Skip => "skip",
        Overlap::Latest => "latest",
    }
}

impl FromStr for Overlap {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let all = [Overlap::Wait, Overlap::Skip, Overlap::Latest];
        let found = all.into_iter().find(|overlap| overlap.name() == text);
        found.ok_or_else(|| {
            Error::invalid("schedule.overlap", r#"must be "wait", "skip" or "latest""#)
        })
    }
}
