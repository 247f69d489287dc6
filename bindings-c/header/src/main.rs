//! Generates `bindings-c/include/quorlock.h` from the binding's Rust sources and `cbindgen.toml`.
//!
//! With `--check`, it writes nothing and fails if the committed header is out of date.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let binding = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let header = binding.join("include/quorlock.h");
    let fresh = generate(&binding);
    if std::env::args().nth(1).as_deref() == Some("--check") {
        let present = std::fs::read_to_string(&header).unwrap_or_default();
        if present == fresh {
            return ExitCode::SUCCESS;
        }
        eprintln!("bindings-c/include/quorlock.h is out of date: run `make header-c`");
        return ExitCode::FAILURE;
    }
    if let Err(error) = std::fs::write(&header, fresh) {
        eprintln!("cannot write {}: {error}", header.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs cbindgen on the crate in the directory `binding`, and returns the header's text.
fn generate(binding: &Path) -> String {
    let mut config = cbindgen::Config::from_file(binding.join("cbindgen.toml"))
        .expect("cannot parse cbindgen.toml");
    let mut macros = config.after_includes.take().unwrap_or_default();
    for (placeholder, file) in [
        ("@OPTION_MACROS@", "option_macros.h"),
        ("@REPORT_MACROS@", "report_macros.h"),
    ] {
        let generated = std::fs::read_to_string(binding.join("header").join(file));
        macros = macros.replace(
            placeholder,
            &generated.expect("`make api` has generated the macros"),
        );
    }
    config.after_includes = Some(macros.replace("@VERSION@", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    cbindgen::Builder::new()
        .with_crate(binding)
        .with_config(config)
        .generate()
        .expect("cbindgen cannot parse the binding's sources")
        .write(&mut text);
    String::from_utf8(text).expect("the generated header is not UTF-8")
}
