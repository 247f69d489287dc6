//! Checks for leaks and use after free by running C programs under AddressSanitizer, which also tracks the library's
//! allocations. `make sanitize-c` runs the full check.

use std::path::PathBuf;

use crate::program::run_with;

#[test]
#[ignore = "long: slow, and needs the sanitizer libraries"]
fn nothing_is_leaked_and_nothing_is_read_after_it_is_freed() {
    let sanitizer = [PathBuf::from("-fsanitize=address,undefined")];
    for name in [
        "behaviour",
        "locks",
        "leaders",
        "breaking",
        "handles",
        "nonblocking",
        "foreign",
    ] {
        run_with(&format!("{name}-sanitized"), name, None, &sanitizer);
    }
}
