//! A stand-in for another static library written in Rust, such as librsvg or librustls. `use.sh` checks
//! that it can be linked into one program with `libquorlock.a`.

/// Returns the number of decimal digits in `number`.
#[unsafe(no_mangle)]
pub extern "C" fn other_digits(number: u64) -> u64 {
    std::panic::set_hook(Box::new(|_| {}));
    // Panic on purpose: each library contains Rust's unwinding code, and the copies must not conflict.
    let caught = std::panic::catch_unwind(|| std::panic::panic_any(number.to_string().len() as u64));
    caught.err().and_then(|panic| panic.downcast().ok()).map_or(0, |digits| *digits)
}
