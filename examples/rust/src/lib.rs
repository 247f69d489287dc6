//! Rust examples of Quorlock: each is one program in `src/bin`.
//!
//! The examples use the comma-separated URLs in `QUORLOCK_NODES`. If the variable is not set, they
//! use an in-memory node, so `cargo run --bin 01-mutex` needs no server.

/// Compiles the Rust code blocks in the documentation as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/tickets.md")]
mod tickets {}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/testing.md")]
mod testing {}

/// Returns the node URLs for the examples.
pub fn nodes() -> Vec<String> {
    let named = std::env::var("QUORLOCK_NODES").unwrap_or_default();
    let nodes: Vec<String> = named
        .split(',')
        .map(str::trim)
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect();
    if nodes.is_empty() {
        vec!["memory://examples".to_owned()]
    } else {
        nodes
    }
}
