//! Runs every `c` block of every Markdown page on real servers.
//!
//! A block without `main` runs in a function that has a connected `client`. Each `puts("…")` in a
//! block marks work that must happen, so the test requires its text in the output.

use quorlock_test_support::{CodeBlock, PageServers};

use crate::program::{command, compile, folder, succeed};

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
    if (quorlock_client_connect(nodes, sizeof nodes / sizeof *nodes, NULL, &client) != QUORLOCK_OK) {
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
fn every_c_block_does_its_work() {
    let mut blocks = CodeBlock::all();
    blocks.retain(|block| block.language == "c" && !block.has_dedicated_test());
    assert!(blocks.len() > 5, "only {} blocks", blocks.len());
    let servers = PageServers::start();
    let nodes = format!("\"{}\"", servers.default_urls().join("\", \""));
    // The runs on separate and on shared servers can overlap, so they need different directories.
    let name = if servers.is_shared() {
        "shared"
    } else {
        "readme"
    };
    let sources = folder(&format!("{name}-source"));
    for (index, block) in blocks.iter().enumerate() {
        // Shown if the block fails to compile or run.
        println!("{block}");
        let code = block.with_nodes(servers.urls());
        let source = match code.contains("int main(") {
            true => code,
            false => PROGRAM.replace("@BLOCK@", &code).replace("@NODES@", &nodes),
        };
        let path = sources.join(format!("{index}.c"));
        std::fs::write(&path, source).expect("an empty directory");
        let program = compile(&format!("{name}-{index}"), &path);
        let output = succeed(&mut command(&program));
        if servers.is_repeat() {
            succeed(&mut command(&program));
            continue;
        }
        let expected = enclosed(&block.code, "puts(\"", "\"");
        assert!(!expected.is_empty(), "{block}: no puts() shows its work");
        for line in expected {
            assert!(output.contains(line), "{block} does not print {line:?}");
        }
        // Remove tickets and completed jobs, which would affect the next block.
        servers.reset();
    }
}
