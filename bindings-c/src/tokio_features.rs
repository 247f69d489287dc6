//! Fails the build if Tokio's `signal` or `process` feature is enabled.
//!
//! With either feature, every Tokio runtime reads from a socket that is created only once per process.
//! Daemons usually fork and close their inherited descriptors, including that socket. The library would
//! then fail to acquire locks, or would consume data from an application socket that reuses the
//! descriptor number.
//!
//! Cargo enables a feature for the whole build if any package requests it, and `cfg` cannot test the
//! features of a dependency. This file therefore defines modules named `signal` and `process` and
//! glob-imports them together with `tokio::*`. If Tokio has a module of the same name, the name is
//! ambiguous and compilation fails.
//!
//! If you get that error, disable the feature or build this library separately with `cargo build -p
//! quorlock-c`.

mod fallback {
    pub(super) mod signal {
        pub(in super::super) const TOKIO_SIGNAL_FEATURE_MUST_BE_DISABLED: () = ();
    }
    pub(super) mod process {
        pub(in super::super) const TOKIO_PROCESS_FEATURE_MUST_BE_DISABLED: () = ();
    }
}

#[allow(unused_imports)] // The import has an effect only if a forbidden feature is enabled.
use tokio::*;

use fallback::*;

const _: () = signal::TOKIO_SIGNAL_FEATURE_MUST_BE_DISABLED;
const _: () = process::TOKIO_PROCESS_FEATURE_MUST_BE_DISABLED;
