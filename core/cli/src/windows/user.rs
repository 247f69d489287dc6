//! Identifies the user who runs the command on Windows.

/// Returns the user's name.
pub(crate) fn name() -> String {
    std::env::var("USERNAME").unwrap_or_else(|_| "unknown user".to_owned())
}
