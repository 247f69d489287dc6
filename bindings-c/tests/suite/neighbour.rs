//! The library as a guest in a process: it leaves the program's descriptors, streams and signals alone. `cargo test
//! --workspace` builds it together with the command, as packages are built.

use quorlock_test_support::{ServerKind, Servers};

use crate::program::run;

#[test]
#[ignore = "long: slow"]
fn over_the_embedded_node() {
    run("neighbour", None);
}

#[test]
fn over_three_servers() {
    let servers = Servers::start(3, ServerKind::Valkey);
    run("neighbour", Some(&servers.urls().join(",")));
}
