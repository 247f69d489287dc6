//! The house keeps its shape: rooms import only rooms to their left, and a few things have one
//! place each.

use std::fs;
use std::path::{Path, PathBuf};

/// The rooms from left to right; each may use those before it. `client` is what of the client is in no room of its own.
const ROOMS: [&str; 16] = [
    "platform", "error", "types", "config", "protocol", "node", "quorum", "runtime", "report",
    "lease", "engine", "acquire", "guard", "client", "locks", "blocking",
];

/// What may be named in one place only: the word, and the path it may stand in.
const ONE_PLACE: [(&str, &str); 10] = [
    ("redis::", "node/redis/connection.rs"),
    ("tokio::spawn", "runtime/thread.rs"),
    ("handle.spawn(", "runtime/thread.rs"),
    ("handle.spawn(", "runtime/system.rs"),
    ("thread::Builder", "runtime/thread.rs"),
    // What may block has a thread of its own.
    ("thread::Builder", "node/blocking_thread.rs"),
    ("clock_gettime", "platform/unix.rs"),
    ("SystemTime", "runtime/system.rs"),
    ("std::time::Instant", "platform/non_unix.rs"),
    ("getrandom::", "runtime/system.rs"),
];

fn sources() -> Vec<(String, String)> {
    fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).expect("the sources are there") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                found.push(path);
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    walk(&root, &mut found);
    let read = |path: PathBuf| {
        let name = path
            .strip_prefix(&root)
            .expect("below the root")
            .display()
            .to_string();
        let text = fs::read_to_string(&path).expect("readable");
        // Unit tests may look where they like.
        let text = text
            .split("#[cfg(test)]\nmod ")
            .next()
            .unwrap_or_default()
            .to_owned();
        (name, text)
    };
    found
        .into_iter()
        .map(read)
        .filter(|(name, _)| !name.contains("tests"))
        .collect()
}

/// A file's module, what it imports, and its code without that.
struct Source {
    module: String,
    imports: Vec<Import>,
    code: String,
}

/// `use path as name`.
struct Import {
    path: String,
    name: String,
    /// Others may import it from here.
    is_door: bool,
}

impl Source {
    fn parse(file: &str, text: &str) -> Self {
        let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
        let (mut imports, mut code, mut import) = (Vec::new(), String::new(), String::new());
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.starts_with("//")) {
            let begins = ["use ", "pub use ", "pub(crate) use "];
            if import.is_empty() && !begins.iter().any(|begin| line.starts_with(begin)) {
                code.push_str(line);
                code.push('\n');
                continue;
            }
            import.push_str(line);
            if let Some((before, tree)) = import.split_once("use ")
                && let Some(tree) = tree.strip_suffix(';')
            {
                let is_door = before.starts_with("pub");
                expand("", tree, is_door, &mut imports);
                import.clear();
            }
        }
        Source {
            module: match module {
                "lib" => String::new(),
                module => module.replace('/', "::"),
            },
            imports,
            code,
        }
    }

    /// Every path that it names, imports that are doors for others apart.
    fn paths(&self) -> Vec<String> {
        let imports = self.imports.iter().filter(|import| !import.is_door);
        let mut paths: Vec<String> = imports.map(|import| import.path.clone()).collect();
        let is_path = |symbol: char| symbol.is_alphanumeric() || symbol == '_' || symbol == ':';
        let words = self.code.split(|symbol| !is_path(symbol));
        let words = words.map(|word| word.trim_matches(':'));
        paths.extend(words.filter(|word| word.contains("::")).map(str::to_owned));
        // Whoever goes through a door of its own uses what is behind it.
        let doors = self.imports.iter().filter(|import| import.is_door);
        let is_used = |import: &&Import| {
            // A method or field of the same name is not the import.
            let code = self.code.replace(&format!(".{}", import.name), ".");
            let mut words = code.split(|symbol| !is_path(symbol));
            words.any(|word| word.split("::").next() == Some(&import.name))
        };
        paths.extend(doors.filter(is_used).map(|import| import.path.clone()));
        paths
    }
}

/// The imports of a tree such as `a::{b, c::{d, e as f}}`.
fn expand(prefix: &str, tree: &str, is_door: bool, found: &mut Vec<Import>) {
    let Some((stem, branches)) = tree.split_once('{') else {
        let (path, alias) = tree.split_once(" as ").unwrap_or((tree, ""));
        let last = path.rsplit("::").next().unwrap_or_default();
        found.push(Import {
            path: format!("{prefix}{path}"),
            name: if alias.is_empty() { last } else { alias }.to_owned(),
            is_door,
        });
        return;
    };
    let (mut depth, mut branch) = (0, String::new());
    for symbol in branches.chars() {
        match symbol {
            ',' | '}' if depth == 0 => {
                let branch = std::mem::take(&mut branch);
                if !branch.trim().is_empty() {
                    expand(&format!("{prefix}{stem}"), branch.trim(), is_door, found);
                }
                continue;
            }
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        branch.push(symbol);
    }
}

/// The modules of the crate, and what is behind their doors.
struct House(Vec<Source>);

impl House {
    fn has(&self, module: &str) -> bool {
        self.0.iter().any(|source| source.module == module)
    }

    /// `path`, as `module` writes it, from the crate's root; `None` where it leads out of the crate.
    fn absolute(&self, module: &str, path: &str) -> Option<String> {
        let (first, rest) = path.split_once("::").unwrap_or((path, ""));
        match first {
            "crate" => Some(rest.to_owned()),
            "self" => Some(join(module, rest)),
            "super" => {
                let parent = module.rsplit_once("::").map_or("", |(parent, _)| parent);
                let further = rest
                    .starts_with("super::")
                    .then(|| self.absolute(parent, rest));
                further.unwrap_or_else(|| Some(join(parent, rest)))
            }
            child => self.has(&join(module, child)).then(|| join(module, path)),
        }
    }

    /// The module where what stands at `path` is made, behind however many doors.
    fn origin(&self, path: &str) -> String {
        let mut module = path;
        while !self.has(module) && !module.is_empty() {
            module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
        }
        let name = path[module.len()..].trim_start_matches("::");
        let name = name.split("::").next().unwrap_or_default();
        let source = self.0.iter().find(|source| source.module == module);
        let mut doors = source.into_iter().flat_map(|source| &source.imports);
        let door = doors.find(|import| import.is_door && import.name == name);
        let behind = door.and_then(|door| self.absolute(module, &door.path));
        behind.map_or_else(|| module.to_owned(), |path| self.origin(&path))
    }

    /// What points from a room to one on its right.
    fn wrong_arrows(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for source in &self.0 {
            let Some(place) = room(&source.module) else {
                continue;
            };
            for path in source.paths() {
                let Some(absolute) = self.absolute(&source.module, &path) else {
                    continue;
                };
                if room(&self.origin(&absolute)) > Some(place) {
                    wrong.push(format!("{}: {path}", source.module));
                }
            }
        }
        wrong.sort();
        wrong.dedup();
        wrong
    }
}

fn join(module: &str, path: &str) -> String {
    let parts = [module, path];
    let parts = parts.into_iter().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("::")
}

/// The place of the innermost room that `module` is in.
fn room(module: &str) -> Option<usize> {
    let is_in = |room: &str| module == room || module.starts_with(&format!("{room}::"));
    let rooms = ROOMS.iter().enumerate().filter(|(_, room)| is_in(room));
    rooms
        .max_by_key(|(_, room)| room.len())
        .map(|(place, _)| place)
}

#[test]
fn arrows_run_one_way() {
    let sources = sources();
    let sources = sources.iter().map(|(file, text)| Source::parse(file, text));
    let wrong = House(sources.collect()).wrong_arrows();
    assert!(
        wrong.is_empty(),
        "rooms that use what is on their right:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn a_wrong_arrow_is_seen_however_it_is_written() {
    let doors = "pub use waiting::{guard::Guard as Held, taking};\npub use blocking::Mutex;";
    let wrong_of = |file: &str, text: &str| {
        let files = [
            ("client/mod.rs", doors),
            ("client/lease/mod.rs", "pub struct Lease;"),
            ("client/waiting/mod.rs", "pub(crate) use guard::Guard;"),
            (
                "client/waiting/guard.rs",
                "use crate::client::lease::Lease;",
            ),
            (
                "client/blocking/mod.rs",
                "use crate::client::{\n    Held,\n    lease::Lease,\n};",
            ),
            (file, text),
        ];
        let sources = files.map(|(file, text)| Source::parse(file, text));
        House(sources.into_iter().collect()).wrong_arrows().len()
    };
    let ending = "client/lease/ending.rs";
    assert_eq!(
        wrong_of(ending, "use super::Lease;\nuse crate::quorum::Held;"),
        0
    );
    assert_eq!(
        wrong_of(ending, "use crate::client::waiting::guard::Guard;"),
        1
    );
    assert_eq!(wrong_of(ending, "use crate::client::Held;"), 1);
    assert_eq!(
        wrong_of(ending, "use crate::{\n    client::{Held as Other},\n};"),
        1
    );
    assert_eq!(wrong_of(ending, "use super::super::waiting::Guard;"), 1);
    assert_eq!(wrong_of(ending, "fn end(held: &super::super::Held) {}"), 1);
    assert_eq!(
        wrong_of("client/builder.rs", "fn lock() -> super::Mutex {}"),
        1
    );
    assert_eq!(wrong_of("client/builder.rs", "use super::Held;"), 0);
    assert_eq!(wrong_of("error/mod.rs", "use super::client::Held;"), 1);
}

#[test]
fn some_things_have_one_place() {
    let mut wrong = Vec::new();
    for (name, text) in sources() {
        for line in text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
        {
            for (word, place) in ONE_PLACE {
                let named = match word {
                    // The crate itself, not this crate's room of the same name.
                    "redis::" => line.contains("use redis::") || line.contains(" redis::"),
                    _ => line.contains(word),
                };
                let own_room = word == "redis::" && name == "node/mod.rs";
                let may = ONE_PLACE.contains(&(word, &*name));
                if named && !may && !own_room {
                    wrong.push(format!("{name}: {} (belongs into {place})", line.trim()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The files of `node/redis`, lowest first. Each may import only from files before it. A directory's entry stands for
/// its `mod.rs`.
const REDIS_FILES: &[&str] = &[
    "settings",
    "faults",
    "backoff",
    "limited_read",
    "transport::tls_common",
    "transport::tcp",
    "transport::tls",
    "transport::hosted",
    "transport",
    "auth",
    "reply_limits",
    "connection",
    "sentinel",
    "dialer",
    "sentinel_watcher",
    "server_id",
    "client_kill",
    "handshake",
    "session",
    "confirmations",
    "pipeline",
    "send_queue",
    "driver",
    "cluster::slot_map",
    "cluster::merge",
    "cluster::shards",
    "cluster",
];

/// Returns the imports within `node/redis` that violate [`REDIS_FILES`], and the files that it does not list.
fn redis_order_violations(files: &[(String, String)]) -> Vec<String> {
    let parsed = files.iter().map(|(file, text)| Source::parse(file, text));
    let modules = House(parsed.collect());
    let rank = |module: &str| {
        let name = module.strip_prefix("node::redis::")?;
        REDIS_FILES.iter().position(|listed| *listed == name)
    };
    let mut violations = Vec::new();
    for source in &modules.0 {
        let module = &source.module;
        if !module.starts_with("node::redis::") {
            continue;
        }
        let Some(own_rank) = rank(module) else {
            violations.push(format!("{module} is missing from REDIS_FILES"));
            continue;
        };
        for path in source.paths() {
            let Some(absolute) = modules.absolute(module, &path) else {
                continue;
            };
            // `node/redis/mod.rs` re-exports from every layer, so it is above all of them.
            let parent = absolute.rsplit_once("::").map(|(parent, _)| parent);
            let is_via_root = parent == Some("node::redis") && !modules.has(&absolute);
            if is_via_root || rank(&modules.origin(&absolute)) > Some(own_rank) {
                violations.push(format!("{module}: {path}"));
            }
        }
    }
    violations
}

#[test]
fn redis_files_import_only_from_lower_layers() {
    assert_eq!(redis_order_violations(&sources()), [""; 0]);
}

#[test]
fn import_against_the_redis_order_is_detected() {
    for (file, import) in [
        ("dialer.rs", "use crate::node::redis::driver::Driver;"),
        ("dialer.rs", "use super::session::Session;"),
        ("driver.rs", "use crate::node::ClusterNode;"),
        ("driver.rs", "use crate::node::redis::RedisSettings;"),
        ("cluster/shards.rs", "use super::ClusterNode;"),
        ("unlisted.rs", ""),
    ] {
        let (mut files, path) = (sources(), format!("node/redis/{file}"));
        files.retain(|(name, _)| *name != path);
        files.push((path, import.to_owned()));
        assert_eq!(redis_order_violations(&files).len(), 1, "{file}: {import}");
    }
}
