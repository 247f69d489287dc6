//! The functions that return the library's release version and ABI version.

use std::ffi::{CStr, c_char};

use crate::boundary::boundary_or;
use crate::report_structs::ABI_VERSION;

const VERSION: &CStr =
    match CStr::from_bytes_with_nul(concat!(env!("CARGO_PKG_VERSION"), "\0").as_bytes()) {
        Ok(version) => version,
        Err(_) => c"unknown",
    };

/// Runs when the program starts. It is in this module because a static link omits a module without exported functions.
#[cfg(all(target_os = "linux", target_env = "gnu", not(target_arch = "arm")))]
#[used]
#[unsafe(link_section = ".init_array")]
static AT_START: extern "C" fn() = crate::unwinder::initialize;

/// Returns the library's version, such as `2.0.0`. The string is static and never NULL.
/// `QUORLOCK_VERSION` is the version of this header.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_version() -> *const c_char {
    boundary_or(VERSION, || VERSION).as_ptr()
}

/// Returns the library's ABI version. A program that is compiled with this header works with any
/// library of the same major version whose ABI version is at least `QUORLOCK_ABI_VERSION`. A library
/// of a lower major version always returns a smaller number.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_abi_version() -> u32 {
    boundary_or(ABI_VERSION, || ABI_VERSION)
}
