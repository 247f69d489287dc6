//! Keeps the process alive if the program closes the descriptor that the engine thread is polling.
//!
//! A C program may close descriptors that it does not own, for example with `closefrom(3)`. Tokio's I/O
//! driver then panics. Unwinding would close the runtime's other descriptor numbers. If such a number
//! is already closed, Rust's standard library aborts the process. If the program has reused the number,
//! the program silently loses its own descriptor.
//!
//! The panic hook in this file parks the engine thread permanently, before unwinding starts.

use std::panic::{self, PanicHookInfo};
use std::sync::Once;
use std::thread;

use engine::lose_engine;

/// Installs the hook, once per process. On an I/O driver panic, the hook marks the engine as lost and
/// parks the thread. It passes all other panics to the previous hook.
pub(crate) fn install_panic_hook() {
    static ONCE: Once = Once::new();
    // This library contains a private copy of Rust's standard library, so the hook does not affect other
    // Rust code in the process.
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

/// Returns true if the panic comes from Tokio's I/O driver on the engine thread.
fn is_io_driver_panic(panic: &PanicHookInfo<'_>) -> bool {
    let is_driver_file = |file: &str| file.contains("tokio") && file.ends_with("io/driver.rs");
    let location = panic.location();
    thread::current().name() == Some("quorlock")
        && location.is_some_and(|at| is_driver_file(at.file()))
}
