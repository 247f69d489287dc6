//! Refuses to be built with a tokio that has its feature `signal` or `process`.
//!
//! Cargo builds one tokio for all packages of a build, with the features that any of them asks for. With one of these,
//! every runtime reads from a socket that was made once per process and never again. A daemon that forks and closes
//! what it inherited would then get no lock, or lose what comes on a socket of its own that has the same number.
//!
//! The modules below have the names of tokio's. Where tokio has them as well, the names are ambiguous, and this file
//! does not compile: build the library by itself (`cargo build -p quorlock-c`), or leave the feature out.

mod fallback {
    pub(super) mod signal {
        pub(in super::super) const TOKIO_SIGNAL_FEATURE_MUST_BE_DISABLED: () = ();
    }
    pub(super) mod process {
        pub(in super::super) const TOKIO_PROCESS_FEATURE_MUST_BE_DISABLED: () = ();
    }
}

#[allow(unused_imports)] // Only where it should not be.
use tokio::*;

use fallback::*;

const _: () = signal::TOKIO_SIGNAL_FEATURE_MUST_BE_DISABLED;
const _: () = process::TOKIO_PROCESS_FEATURE_MUST_BE_DISABLED;
