//! The standalone `quorlock` executable. The implementation is in the library, which the bindings also embed.

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(quorlock_cli::execute(std::env::args_os()))
}
