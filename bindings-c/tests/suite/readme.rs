//! Runs every C example of the guide on real servers.
//!
//! A block without `main` runs in a function that has a connected `client`. Each `puts("…")` in a
//! block marks work that must happen, so the test requires its text in the output.

use quorlock_test_support::{ServerKind, Servers};

use crate::program::{binding, command, compile, folder, succeed};

/// The node list in the guide, which the test replaces with its own servers.
const GUIDE_NODES: &str = r#""redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3""#;

const PROGRAM: &str = r#"
#pragma GCC diagnostic ignored "-Wunused-parameter"
#include <poll.h>
#include <quorlock.h>
#include <signal.h>
#include <stdio.h>

static void example(quorlock_client *client) {
@BLOCK@}

int main(void) {
    const char *nodes[] = { @NODES@ };
    quorlock_client *client;
    if (quorlock_client_connect(nodes, 3, NULL, &client) != QUORLOCK_OK) {
        return 1;
    }
    example(client);
    return quorlock_client_close(client, 10000, NULL) != QUORLOCK_OK || quorlock_client_free(client) != QUORLOCK_OK;
}
"#;

/// Returns each part of `text` that is between `start` and the next `end`.
fn enclosed<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    let parts = text.split(start).skip(1);
    parts.filter_map(|rest| rest.split(end).next()).collect()
}

#[test]
fn every_example_in_the_guide_does_its_work() {
    let guide = std::fs::read_to_string(binding().join("README.md")).expect("the guide exists");
    let blocks = enclosed(&guide, "```c\n", "```");
    assert!(blocks.len() > 7, "only {} blocks", blocks.len());
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = format!("\"{}\"", servers.urls().join("\", \""));
    let sources = folder("readme-source");
    for (index, block) in blocks.into_iter().enumerate() {
        let local = block.replace(GUIDE_NODES, "@NODES@");
        assert!(!local.contains("://"), "unknown server in:\n{block}");
        let source = match local.contains("int main(") {
            true => local,
            false => PROGRAM.replace("@BLOCK@", &local),
        };
        let path = sources.join(format!("{index}.c"));
        std::fs::write(&path, source.replace("@NODES@", &nodes)).expect("an empty folder");
        let output = succeed(&mut command(&compile(&format!("readme-{index}"), &path)));
        let expected = enclosed(block, "puts(\"", "\"");
        assert!(
            !expected.is_empty(),
            "no puts() shows the work of:\n{block}"
        );
        for line in expected {
            assert!(
                output.contains(line),
                "{line:?} is not printed by:\n{block}"
            );
        }
    }
}
