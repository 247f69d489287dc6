//! What the engine's thread does where the program has closed the very descriptor that it sleeps on.

use std::panic::{self, PanicHookInfo};
use std::sync::Once;
use std::thread;

use engine::lose_engine;

/// Has the engine's thread stop for good instead of panicking in its sleep. The panic would close descriptors whose
/// numbers are nobody's or the program's own by now: Rust's standard library ends the process for the one, and nobody
/// notices the other.
pub(crate) fn install_panic_hook() {
    static ONCE: Once = Once::new();
    // The hook is that of the standard library inside this one, so no other code in the process has to do with it.
    ONCE.call_once(|| {
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !is_io_driver_panic(panic) {
                return default_hook(panic);
            }
            lose_engine();
            loop {
                thread::park();
            }
        }));
    });
}

fn is_io_driver_panic(panic: &PanicHookInfo<'_>) -> bool {
    let is_driver_file = |file: &str| file.contains("tokio") && file.ends_with("io/driver.rs");
    let location = panic.location();
    thread::current().name() == Some("quorlock")
        && location.is_some_and(|at| is_driver_file(at.file()))
}
