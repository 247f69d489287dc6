//! Tests that the library does not change the host program's descriptors, streams or signals. `cargo test --workspace`
//! builds the library together with the command, as the packages do.

use quorlock_test_support::{ServerKind, Servers};

use crate::program::run;

#[test]
#[ignore = "long: slow"]
fn host_process_is_unaffected_on_the_embedded_node() {
    run("neighbour", None);
}

#[test]
fn host_process_is_unaffected_on_three_servers() {
    let servers = Servers::start(3, ServerKind::Valkey);
    run("neighbour", Some(&servers.urls().join(",")));
}
