//! Tests an installed copy of the library, both shared and static. Programs use it with the compiler alone, with
//! pkg-config, with CMake, under valgrind, and together with another Rust library. `make package-c` runs the same
//! checks on the released library.

use std::process::Command;

use quorlock_test_support::{CodeBlock, TempDir, read_source};

use crate::program::{binding, folder, library, succeed};

#[test]
#[ignore = "long: slow"]
fn programs_are_built_against_an_installed_copy() {
    // The checkout's path may contain spaces, which the documented `$(pkg-config ...)` would split.
    let directory = TempDir::new().expect("a directory");
    let prefix = directory.join("prefix");
    let script = |name: &str| {
        let mut command = Command::new("bash");
        command.arg(binding().join("install").join(name));
        command
    };
    let (shared, fixed) = (library(), library().with_extension("a"));
    succeed(
        script("install.sh")
            .arg(shared)
            .arg(fixed)
            .env("PREFIX", &prefix),
    );
    let said = succeed(script("use.sh").arg(&prefix));
    for way in ["compiler", "with another Rust library"] {
        assert!(said.contains(way), "{said}");
    }
    // The library must not expose the symbols of Rust's standard library to the user's linker.
    let listed = succeed(
        Command::new("nm")
            .args(["-g", "--defined-only"])
            .arg(prefix.join("lib/libquorlock.a")),
    );
    let shown = listed
        .lines()
        .filter_map(|line| line.split_whitespace().nth(2));
    let (own, others): (Vec<_>, Vec<_>) = shown.partition(|name| name.starts_with("quorlock_"));
    assert!(own.len() > 50 && others.is_empty(), "{others:?}");
    println!("{said}");
    for reason in said
        .lines()
        .filter_map(|line| line.strip_suffix(": skipped"))
    {
        // The test harness hides the output of `println!` if the test passes.
        let line = format!("SKIPPED: a check of the installed C library, because {reason}\n");
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).expect("open");
    }
}

#[test]
fn a_package_is_staged_below_destdir() {
    let stage = folder("stage");
    let mut install = Command::new("bash");
    install
        .arg(binding().join("install/install.sh"))
        .arg(library())
        .env("PREFIX", "/opt/quorlock")
        .env("LIBDIR", "/opt/quorlock/lib64")
        .env("DESTDIR", &stage);
    succeed(&mut install);
    let root = stage.join("opt/quorlock");
    assert!(root.join("include/quorlock.h").is_file());
    assert!(root.join("share/quorlock/quorlock.supp").is_file());
    assert!(root.join("lib64/libquorlock.so").is_file());
    let pc = std::fs::read_to_string(root.join("lib64/pkgconfig/quorlock.pc")).expect("installed");
    assert!(pc.contains("libdir=/opt/quorlock/lib64\n"), "{pc}");
    assert!(!pc.contains(&*stage.to_string_lossy()), "{pc}");
}

/// `programs_are_built_against_an_installed_copy` runs these two files, so it also tests the guide's commands.
#[test]
fn the_linking_guide_shows_only_tested_commands() {
    let mut tested = read_source("bindings-c/install/use.sh");
    tested += &read_source("bindings-c/install/CMakeLists.txt");
    for (in_test, in_guide) in [
        ("\"$cc\"", "cc"),
        ("use.c", "program.c"),
        (" -fexceptions cancel.c", ""),
        (" -o with-pkg-config", ""),
        (" -o static", ""),
        (" -o all-static", ""),
        ("quorlock 2.0", "quorlock"),
        ("(use ", "(program "),
        ("TARGET use ", "TARGET program "),
        (":use>", ":program>"),
    ] {
        tested = tested.replace(in_test, in_guide);
    }
    let mut blocks = CodeBlock::of_page("docs/guides/c.md");
    let this_file = Some("bindings-c/tests/suite/installed.rs");
    blocks.retain(|block| block.test.as_deref() == this_file || block.language == "cmake");
    assert!(blocks.len() > 5, "only {} blocks", blocks.len());
    for block in blocks {
        for line in block.code.lines() {
            assert!(tested.contains(line.trim()), "{block}: untested: {line}");
        }
    }
}
