//! An interpreter for the subset of Lua 5.1 that Quorlock's scripts use.
//!
//! It lets the embedded (`memory://`) server and the simulation tests run the same scripts as Redis, on every target
//! including WebAssembly. It runs only the scripts compiled into this crate, never user input. It is deterministic, and
//! reaches the server only through the [`Server`] trait.

mod interpreter;
mod parser;
mod pattern;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;

use crate::protocol::{RespValue, Script};
use crate::types::{InjectedBug, InjectedBugs};

pub(super) use interpreter::Server;
pub(super) use value::{LuaResult, Value};

/// Parsed scripts, keyed by the address of their source and the injected bug. They live until the process exits.
type Programs = BTreeMap<(usize, Option<InjectedBug>), &'static parser::Program>;

/// The cache is lock-free, because a lock that another thread holds during a `fork` stays locked in the child.
static PROGRAM_CACHE: ArcSwapOption<Programs> = ArcSwapOption::const_empty();

/// Runs `script` with `args`, which are `KEYS` and `ARGV`. Returns the response that `EVALSHA` would return.
pub(super) fn run(
    script: &Script,
    bugs: &InjectedBugs,
    args: [&[&[u8]]; 2],
    server: &mut dyn Server,
) -> RespValue {
    interpreter::Interpreter::new(program(script, bugs), args, server).run()
}

/// Returns the syntax tree of `script`, parsing it on first use.
fn program(script: &Script, bugs: &InjectedBugs) -> &'static parser::Program {
    let key = (script.body().as_ptr().addr(), bugs.bug());
    let cache = PROGRAM_CACHE.load();
    if let Some(program) = cache.as_ref().and_then(|cache| cache.get(&key)) {
        return program;
    }
    let program = parser::parse(text(script, bugs));
    let program = program.unwrap_or_else(|error| panic!("{}: {error}", script.name()));
    let program: &'static parser::Program = Box::leak(Box::new(program));
    // Another thread may have parsed the same script concurrently. Either result is valid.
    PROGRAM_CACHE.rcu(|cache| {
        let mut cache = cache.as_deref().cloned().unwrap_or_default();
        cache.insert(key, program);
        Some(Arc::new(cache))
    });
    program
}

/// Returns the script's source, with the injected bug's edits applied.
fn text(script: &Script, bugs: &InjectedBugs) -> &'static str {
    #[cfg(feature = "testing")]
    if let Some(edits) = bugs.bug().map(InjectedBug::edits) {
        let mut text = script.body().to_owned();
        for (from, to) in edits {
            let exists = crate::protocol::SCRIPTS
                .iter()
                .any(|script| script.body().contains(from));
            assert!(exists, "{bugs:?}: no script has {from:?} any more");
            text = text.replace(from, to);
        }
        return String::leak(text);
    }
    let _ = bugs;
    script.body()
}
