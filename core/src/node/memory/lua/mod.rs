//! Runs the shipped scripts: as much of Lua 5.1 as they use, as a server runs it. Nothing in it depends on
//! anything but the script, its words and the server's data and clock.

mod library;
mod machine;
mod parser;
mod pattern;
mod syntax;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;

use crate::node::memory::commands::Commands;
use crate::protocol::{RespValue, Script};
use crate::types::{InjectedBug, InjectedBugs};

pub(super) use value::{LuaResult, Value};

/// Scripts that were read, by their text and the bug in it. They are read once in a process and then kept.
type Programs = BTreeMap<(usize, Option<InjectedBug>), &'static syntax::Program>;

/// No lock: a process that forks while another thread had it would leave it locked for ever in its child.
static PROGRAM_CACHE: ArcSwapOption<Programs> = ArcSwapOption::const_empty();

/// Runs a script as `EVALSHA` does; gives what the server would answer.
pub(super) fn run(
    script: &Script,
    planted: &InjectedBugs,
    words: [&[&[u8]]; 2],
    commands: &mut Commands<'_>,
) -> RespValue {
    machine::Interpreter::new(program(script, planted), words, commands).run()
}

fn program(script: &Script, planted: &InjectedBugs) -> &'static syntax::Program {
    let key = (script.body().as_ptr().addr(), planted.bug());
    let known = PROGRAM_CACHE.load();
    if let Some(program) = known.as_ref().and_then(|known| known.get(&key)) {
        return program;
    }
    let program = parser::parse(text(script, planted));
    let program = program.unwrap_or_else(|why| panic!("{}: {why}", script.name()));
    let program: &'static syntax::Program = Box::leak(Box::new(program));
    // Another thread may have read it, too: both do.
    PROGRAM_CACHE.rcu(|known| {
        let mut known = known.as_deref().cloned().unwrap_or_default();
        known.insert(key, program);
        Some(Arc::new(known))
    });
    program
}

/// The text that servers get, with the planted bug in it.
fn text(script: &Script, planted: &InjectedBugs) -> &'static str {
    #[cfg(feature = "testing")]
    if let Some(edits) = planted.bug().map(InjectedBug::edits) {
        let mut text = script.body().to_owned();
        for (from, to) in edits {
            let is_there = crate::protocol::SCRIPTS
                .iter()
                .any(|script| script.body().contains(from));
            assert!(is_there, "{planted:?}: no script has {from:?} any more");
            text = text.replace(from, to);
        }
        return String::leak(text);
    }
    let _ = planted;
    script.body()
}
