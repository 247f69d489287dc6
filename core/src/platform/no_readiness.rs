//! The replacement for `readiness.rs` on systems other than Linux, where event loops do not read replies.

pub(crate) fn open_readiness() {}

#[cfg(not(target_family = "wasm"))]
pub(crate) fn report_readiness_of<S>(_: &S) {}
