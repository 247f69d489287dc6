//! Tests breaking locks on real servers. `tests/campaign` checks breaks under faults.

use std::time::Duration;

use quorlock::{BreakOptions, ErrorKind, FaultClass, NodeStatus, blocking};
use quorlock_test_support::{ServerKind, ServerOptions};

use crate::helpers::{patient, within};

/// Each call may wait for an hour, and the lock outlasts the test. Only the rejection can end the call with this error.
#[test]
fn a_break_that_the_servers_reject_fails_with_the_cause() {
    let options =
        ServerOptions::new(ServerKind::Valkey).user("reader", "on >secret ~* &* +@all -set -del");
    let server = options.start().expect("starts");
    if let Some(command) = server.compare_delete() {
        server.expect_ok(&["ACL", "SETUSER", "reader", &format!("-{command}")]);
    }
    let connect = |url: String| -> blocking::Client {
        let builder = patient().ttl(Duration::from_secs(60));
        builder.connect([url]).expect("valid").into()
    };
    let holder = connect(server.url());
    let hold = |name| holder.mutex(name).acquire(within(30_000)).expect("free");
    let guard = hold("held");
    let _ticket = hold("queued").detach().expect("held");
    // This call follows the ticket's note on the connection.
    holder.inspect("queued").expect("reachable");
    let expect_fault = |client: &blocking::Client, name, force, expected| {
        let options = BreakOptions::new("stuck")
            .wait(Duration::from_secs(3600))
            .force(force);
        let error = client.break_lock(name, options).expect_err(name);
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
        let status = &error.outcomes()[0].status;
        assert!(
            matches!(status, NodeStatus::Faulted(fault) if fault.class == expected),
            "{error}"
        );
    };
    let reader = connect(server.url_as("reader", "secret"));
    for (name, force) in [("held", false), ("held", true), ("queued", false)] {
        expect_fault(&reader, name, force, FaultClass::Permission);
    }
    let operator = connect(server.url());
    operator.inspect("held").expect("reachable");
    server.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    expect_fault(&operator, "held", false, FaultClass::Operator);
    server.command(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    guard.extend().expect("still held");
}
