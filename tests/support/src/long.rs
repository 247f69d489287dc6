//! Distinguishes `make test-long` from `make test`.

/// Returns true if `QUORLOCK_LONG` is set and not empty, as in `make test-long`.
pub fn is_long_run() -> bool {
    std::env::var_os("QUORLOCK_LONG").is_some_and(|value| !value.is_empty())
}

/// Returns an error outside a long run, so that a test that needs `what` and lacks its mark fails on every machine.
pub(crate) fn require_long_run(what: &str) -> Result<(), String> {
    if is_long_run() {
        return Ok(());
    }
    Err(format!(
        "{what} is only available in long tests. Mark the test with #[ignore = \"long: <reason>\"] \
         (a scenario with `long = true`), and run it with QUORLOCK_LONG=1."
    ))
}
