//! Compiles the worker from the C guide into `tests/c/worker.c`, which provides its queue and injects faults.

use quorlock_test_support::{CodeBlock, ServerKind, Servers};

use crate::program::{folder, run_with};

#[test]
fn the_documented_worker_survives_killed_processes_and_a_backlog() {
    let blocks = CodeBlock::of_page("docs/guides/c.md");
    let worker = blocks
        .iter()
        .find(|block| block.code.contains("on_message"));
    let directory = folder("documented-worker-source");
    let code = &worker.expect("the guide has a worker").code;
    std::fs::write(directory.join("documented_worker.h"), code).expect("an empty directory");
    let servers = Servers::start(3, ServerKind::Valkey);
    let (nodes, include) = (servers.urls().join(","), ["-I".into(), directory]);
    run_with("documented-worker", "worker", Some(&nodes), &include);
}
