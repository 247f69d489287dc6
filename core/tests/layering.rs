//! Checks the structure of `core/src`: the order of its modules, the absence of import cycles, and that certain system
//! APIs are used only in designated files. Also checks the Rust code of the three bindings for import cycles.
//!
//! The checks read the source as text and follow re-exports to the file that defines an item. They see imports and
//! paths, but not method calls or the use of a trait implementation. Unit tests are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules, lowest first. Each may import only from modules before it.
const LAYERS: [&str; 20] = [
    "platform",
    "error",
    "types",
    "sql",
    "config",
    "protocol",
    "node",
    "quorum",
    "runtime",
    "report",
    "lease",
    "engine",
    "acquire",
    "guard",
    "client",
    "locks",
    "jobs",
    "schedules",
    "constructors",
    "blocking",
];

/// An import between two files, as the importing and the imported module.
type Edge<'a> = (&'a str, &'a str);

/// The only imports that may close a cycle in the engine.
const CYCLE_EXCEPTIONS: &[Edge<'_>] = &[
    // `Lease` contains the state of its parts, and their files add methods to it.
    ("lease", "lease::context"),
    ("lease", "lease::extend"),
    ("lease", "lease::local_handover"),
    ("lease", "lease::local_queue"),
    ("lease", "lease::migration"),
    ("lease", "lease::release"),
    // A lease has an entry in the local queue, and the queue passes the lease to the next caller.
    ("lease::local_queue", "lease::local_handover"),
    // `Client` creates its builder, and the builder creates a `Client`.
    ("client", "client::builder"),
    // `Error` contains the numbers from which its message is formatted.
    ("error", "error::message"),
    // The path is in a macro, which expands in `config::options`.
    ("config::schema", "config::naming"),
];

/// The only imports that may close a cycle in the Python binding. The other bindings have no exceptions.
const PYTHON_CYCLE_EXCEPTIONS: &[Edge<'_>] = &[
    // The result of a call can be a guard, and a guard's methods start calls.
    ("reports", "guard"),
    // A host queues a watchdog ping in an outbox, and the ping contains the host that receives the response.
    ("outbox", "host"),
];

/// Restricted APIs, each with a file that may use it. An API has one entry for each such file.
const RESTRICTED_APIS: [(&str, &str); 10] = [
    ("redis::", "node/redis/connection.rs"),
    ("tokio::spawn", "runtime/thread.rs"),
    ("handle.spawn(", "runtime/thread.rs"),
    ("handle.spawn(", "runtime/system.rs"),
    ("thread::Builder", "runtime/thread.rs"),
    // Blocking work, such as a DNS lookup, runs on a separate thread.
    ("thread::Builder", "node/blocking_thread.rs"),
    ("clock_gettime", "platform/unix.rs"),
    ("SystemTime::now", "runtime/system.rs"),
    ("std::time::Instant", "platform/non_unix.rs"),
    ("getrandom::", "runtime/system.rs"),
];

/// Returns the path below `core/src` and the text of each source file, without tests.
fn sources() -> Vec<(String, String)> {
    sources_in("src")
}

/// Works like [`sources`] for `directory`, which is relative to `core`.
fn sources_in(directory: &str) -> Vec<(String, String)> {
    fn walk(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(directory).expect("the source directory exists") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let mut found = Vec::new();
    walk(&root, &mut found);
    let read = |path: PathBuf| {
        let name = path
            .strip_prefix(&root)
            .expect("below the root")
            .display()
            .to_string();
        let text = fs::read_to_string(&path).expect("readable");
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

/// A parsed file: its module path, its imports, and the remaining code without comments.
struct Source {
    module: String,
    imports: Vec<Import>,
    code: String,
}

/// One imported item, as in `use path as name`.
struct Import {
    path: String,
    name: String,
    /// True if other files can import the item from this file.
    is_reexport: bool,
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
                let is_reexport = before.starts_with("pub");
                expand("", tree, is_reexport, &mut imports);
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

    /// Returns every path that the file uses. A re-export counts only if the file's own code uses it.
    fn paths(&self) -> Vec<String> {
        let imports = self.imports.iter().filter(|import| !import.is_reexport);
        let mut paths: Vec<String> = imports.map(|import| import.path.clone()).collect();
        let is_path = |symbol: char| symbol.is_alphanumeric() || symbol == '_' || symbol == ':';
        let words = self.code.split(|symbol| !is_path(symbol));
        let words = words.map(|word| word.trim_matches(':'));
        paths.extend(words.filter(|word| word.contains("::")).map(str::to_owned));
        let reexports = self.imports.iter().filter(|import| import.is_reexport);
        let is_used = |import: &&Import| {
            // A method or field of the same name is not the import.
            let code = self.code.replace(&format!(".{}", import.name), ".");
            let mut words = code.split(|symbol| !is_path(symbol));
            words.any(|word| word.split("::").next() == Some(&import.name))
        };
        paths.extend(reexports.filter(is_used).map(|import| import.path.clone()));
        paths
    }
}

/// Adds the imports of a tree such as `a::{b, c::{d, e as f}}` to `found`.
fn expand(prefix: &str, tree: &str, is_reexport: bool, found: &mut Vec<Import>) {
    let Some((stem, branches)) = tree.split_once('{') else {
        let (path, alias) = tree.split_once(" as ").unwrap_or((tree, ""));
        let last = path.rsplit("::").next().unwrap_or_default();
        found.push(Import {
            path: format!("{prefix}{path}"),
            name: if alias.is_empty() { last } else { alias }.to_owned(),
            is_reexport,
        });
        return;
    };
    let (mut depth, mut branch) = (0, String::new());
    for symbol in branches.chars() {
        match symbol {
            ',' | '}' if depth == 0 => {
                let branch = std::mem::take(&mut branch);
                if !branch.trim().is_empty() {
                    expand(
                        &format!("{prefix}{stem}"),
                        branch.trim(),
                        is_reexport,
                        found,
                    );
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

/// All parsed files of the crate.
struct Modules(Vec<Source>);

impl Modules {
    fn parse(files: &[(String, String)]) -> Self {
        Modules(
            files
                .iter()
                .map(|(file, text)| Source::parse(file, text))
                .collect(),
        )
    }

    /// Returns the other modules that `source` imports from, except those that `exceptions` exempts.
    fn dependencies(&self, source: &Source, exceptions: &[Edge<'_>]) -> BTreeSet<String> {
        let module = &source.module;
        let is_exempt = |other: &str| exceptions.contains(&(module, other));
        let paths = source.paths().into_iter();
        let paths = paths.filter_map(|path| self.absolute(module, &path));
        let origins = paths.map(|path| self.origin(&path));
        origins
            .filter(|other| other != module && !is_exempt(other))
            .collect()
    }

    /// Returns the imports that are part of a cycle, as `importer -> imported`.
    fn cyclic_imports(&self, exceptions: &[Edge<'_>]) -> Vec<String> {
        let graph: BTreeMap<_, _> = self
            .0
            .iter()
            .map(|source| (&source.module, self.dependencies(source, exceptions)))
            .collect();
        let reaches = |from: &String, to: &String| {
            let (mut seen, mut stack) = (BTreeSet::new(), vec![from]);
            while let Some(module) = stack.pop() {
                if seen.insert(module) {
                    stack.extend(graph.get(module).into_iter().flatten());
                }
            }
            seen.contains(to)
        };
        let mut cyclic = Vec::new();
        for (module, dependencies) in &graph {
            let in_cycle = dependencies.iter().filter(|other| reaches(other, module));
            cyclic.extend(in_cycle.map(|other| format!("{module} -> {other}")));
        }
        cyclic
    }

    fn has(&self, module: &str) -> bool {
        self.0.iter().any(|source| source.module == module)
    }

    /// Converts a `path` that appears in `module` to a path from the crate root. Returns `None` for an external path.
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

    /// Returns the module that defines the item at `path`, following all re-exports.
    fn origin(&self, path: &str) -> String {
        let mut module = path;
        while !self.has(module) && !module.is_empty() {
            module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
        }
        let name = path[module.len()..].trim_start_matches("::");
        let name = name.split("::").next().unwrap_or_default();
        let source = self.0.iter().find(|source| source.module == module);
        let mut reexports = source.into_iter().flat_map(|source| &source.imports);
        let reexport = reexports.find(|import| import.is_reexport && import.name == name);
        let target = reexport.and_then(|reexport| self.absolute(module, &reexport.path));
        target.map_or_else(|| module.to_owned(), |path| self.origin(&path))
    }

    /// Returns the imports that violate [`LAYERS`].
    fn layer_violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for source in &self.0 {
            let Some(rank) = layer(&source.module) else {
                continue;
            };
            for path in source.paths() {
                let Some(absolute) = self.absolute(&source.module, &path) else {
                    continue;
                };
                if layer(&self.origin(&absolute)) > Some(rank) {
                    violations.push(format!("{}: {path}", source.module));
                }
            }
        }
        violations.sort();
        violations.dedup();
        violations
    }
}

fn join(module: &str, path: &str) -> String {
    let parts = [module, path];
    let parts = parts.into_iter().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("::")
}

/// Returns the index in [`LAYERS`] of the layer that contains `module`.
fn layer(module: &str) -> Option<usize> {
    let is_in = |layer: &str| module == layer || module.starts_with(&format!("{layer}::"));
    let layers = LAYERS.iter().enumerate().filter(|(_, layer)| is_in(layer));
    layers
        .max_by_key(|(_, layer)| layer.len())
        .map(|(rank, _)| rank)
}

#[test]
fn modules_import_only_from_lower_layers() {
    let violations = Modules::parse(&sources()).layer_violations();
    assert!(
        violations.is_empty(),
        "these modules import from a higher layer:\n{}",
        violations.join("\n")
    );
}

/// Parses a sample crate that consists of `files`.
fn sample(files: &[(&str, &str)]) -> Modules {
    Modules(
        files
            .iter()
            .map(|(file, text)| Source::parse(file, text))
            .collect(),
    )
}

#[test]
fn import_from_a_higher_layer_is_detected_in_every_form() {
    for (file, text, expected) in [
        (
            "lease/release.rs",
            "use super::Lease;\nuse crate::quorum::Held;",
            0,
        ),
        ("lease/release.rs", "use crate::guard::Guard;", 1),
        ("lease/release.rs", "use crate::Held;", 1),
        (
            "lease/release.rs",
            "use crate::{\n    guard::{Guard as Other},\n};",
            1,
        ),
        ("lease/release.rs", "use super::super::guard::Guard;", 1),
        (
            "lease/release.rs",
            "fn end(held: &super::super::Held) {}",
            1,
        ),
        ("client/builder.rs", "fn lock() -> crate::Mutex {}", 1),
        ("client/builder.rs", "use crate::Held;", 0),
        ("error/mod.rs", "use super::Held;", 1),
    ] {
        let modules = sample(&[
            (
                "lib.rs",
                "pub use guard::Guard as Held;\npub use locks::Mutex;",
            ),
            ("lease/mod.rs", "pub struct Lease;"),
            ("guard.rs", "use crate::lease::Lease;"),
            ("locks/mod.rs", "pub use lock::Mutex;"),
            (
                "locks/lock.rs",
                "use crate::{\n    Held,\n    lease::Lease,\n};",
            ),
            (file, text),
        ]);
        assert_eq!(modules.layer_violations().len(), expected, "{file}: {text}");
    }
}

#[test]
fn files_have_no_import_cycles() {
    assert_eq!(
        Modules::parse(&sources()).cyclic_imports(CYCLE_EXCEPTIONS),
        [""; 0]
    );
}

/// Asserts that the crate in the directory `binding` has no import cycles apart from `exceptions`, and that it needs
/// each exception.
///
/// `platform_files` has each file that a `path` attribute replaces on another platform, and its replacement. The crate
/// is checked with and without the replacements.
fn assert_no_cycles(binding: &str, platform_files: &[(&str, &str)], exceptions: &[Edge<'_>]) {
    let mut files = sources_in(&format!("../{binding}/src"));
    let modules = Modules::parse(&files);
    assert_eq!(modules.cyclic_imports(exceptions), [""; 0]);

    for exception in exceptions {
        let mut others = exceptions.to_vec();
        others.retain(|other| other != exception);
        let is_needed = !modules.cyclic_imports(&others).is_empty();
        assert!(is_needed, "remove the unused exception {exception:?}");
    }

    for (default, replacement) in platform_files {
        files.retain(|(name, _)| name != default);
        let file = files.iter_mut().find(|(name, _)| name == replacement);
        file.expect("the replacement exists").0 = (*default).to_owned();
    }
    let cyclic = Modules::parse(&files).cyclic_imports(exceptions);
    assert_eq!(cyclic, [""; 0], "with {platform_files:?}");
}

#[test]
fn c_binding_has_no_import_cycles() {
    let windows = [("nonblocking/descriptor.rs", "nonblocking/no_descriptor.rs")];
    assert_no_cycles("bindings-c", &windows, &[]);
}

#[test]
fn node_addon_has_no_import_cycles() {
    let webassembly = [
        ("bridge.rs", "wasm/bridge.rs"),
        ("event_loop.rs", "wasm/event_loop.rs"),
    ];
    assert_no_cycles("bindings-node", &webassembly, &[]);
}

#[test]
fn python_binding_has_only_the_listed_import_cycles() {
    let windows = [("wake.rs", "wake_windows.rs")];
    assert_no_cycles("bindings-python", &windows, PYTHON_CYCLE_EXCEPTIONS);
}

#[test]
fn import_cycle_is_detected_unless_it_is_exempt() {
    for (file, text, expected) in [
        ("runtime/thread.rs", "use crate::runtime::locked;", 0),
        ("runtime/thread.rs", "use super::system::Executor;", 2),
        (
            "runtime/thread.rs",
            "fn run(calls: crate::runtime::Calls) {}",
            3,
        ),
        ("lease/migration.rs", "use crate::lease::Lease;", 0),
        ("lease/migration.rs", "use crate::lease::renewal::Due;", 2),
    ] {
        let modules = sample(&[
            ("runtime/mod.rs", "pub(crate) use calls::Calls;"),
            ("runtime/calls.rs", "use crate::runtime::system::Executor;"),
            (
                "runtime/system.rs",
                "use crate::runtime::thread::EngineRuntime;",
            ),
            ("lease/mod.rs", "use crate::lease::migration::LeaseNodes;"),
            (
                "lease/renewal.rs",
                "use crate::lease::migration::migration_votes;",
            ),
            (file, text),
        ]);
        assert_eq!(
            modules.cyclic_imports(CYCLE_EXCEPTIONS).len(),
            expected,
            "{file}: {text}"
        );
    }
}

#[test]
fn restricted_apis_are_used_only_in_their_files() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        for line in text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
        {
            for (word, allowed_file) in RESTRICTED_APIS {
                let is_used = match word {
                    // Match the external crate, and not the module `node::redis`.
                    "redis::" => line.contains("use redis::") || line.contains(" redis::"),
                    _ => line.contains(word),
                };
                let is_own_module = word == "redis::" && name == "node/mod.rs";
                let is_allowed = RESTRICTED_APIS.contains(&(word, &*name));
                if is_used && !is_allowed && !is_own_module {
                    violations.push(format!(
                        "{name}: {} (allowed only in {allowed_file})",
                        line.trim()
                    ));
                }
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// The files of `node/redis`, lowest first. Each may import only from files before it. A directory's entry means its
/// `mod.rs`.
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
    "shared_credentials",
    "auth",
    "reply_limits",
    "connection",
    "sentinel_group",
    "sentinel",
    "dialer",
    "sentinel_watcher",
    "server_id",
    "client_kill",
    "eviction_record",
    "handshake",
    "session",
    "confirmations",
    "frequency",
    "eviction",
    "permissions",
    "pipeline",
    "send_queue",
    "latency",
    "driver",
    "cluster::slot_map",
    "cluster::merge",
    "cluster::shards",
    "cluster",
];

/// Returns the imports within `node/redis` that violate [`REDIS_FILES`], and the files that it does not list.
fn redis_order_violations(files: &[(String, String)]) -> Vec<String> {
    let modules = Modules::parse(files);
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
