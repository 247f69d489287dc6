//! Finds the fenced code blocks of the repository's Markdown pages, so that tests can run them.

use std::fmt;
use std::path::{Path, PathBuf};

/// Directories that contain build output or third-party files.
const GENERATED_DIRECTORIES: [&str; 5] = ["build", "dist", "node_modules", "site", "target"];

/// The server addresses that the pages use in examples.
const EXAMPLE_NODES: [&str; 3] = [
    "redis://127.0.0.1:7001",
    "redis://127.0.0.1:7002",
    "redis://127.0.0.1:7003",
];

/// The address that the pages use in examples with one server.
const EXAMPLE_SERVER: &str = "redis://localhost";

/// Returns the root directory of the repository.
pub fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("tests/support")
}

/// Returns the text of a file. `path` is relative to the repository.
pub fn read_source(path: impl AsRef<Path>) -> String {
    let path = repository().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the sorted paths of all source files, relative to the repository. Skips hidden and generated directories.
pub fn source_files() -> Vec<String> {
    let mut files = Vec::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        // Another test can remove a temporary directory during the search.
        let entries = std::fs::read_dir(repository().join(&directory));
        for entry in entries.into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                files.push(directory.join(name).to_string_lossy().into_owned());
            } else if !name.starts_with('.') && !GENERATED_DIRECTORIES.contains(&name.as_str()) {
                directories.push(directory.join(name));
            }
        }
    }
    files.sort();
    files
}

/// A fenced code block of a Markdown page. `Display` shows its page and line.
#[derive(Debug, Clone)]
pub struct CodeBlock {
    /// The page's path, relative to the repository.
    pub page: String,
    /// The line number of the opening fence.
    pub line: usize,
    /// The first word after the opening fence, such as `sh`.
    pub language: String,
    /// The text between the fences.
    pub code: String,
    /// The path in the `<!-- test: PATH -->` comment before the block, if there is such a comment.
    pub test: Option<String>,
}

impl CodeBlock {
    /// Returns the blocks of all pages.
    pub fn all() -> Vec<CodeBlock> {
        let files = source_files();
        let pages = files.iter().filter(|path| path.ends_with(".md"));
        pages.flat_map(|page| CodeBlock::of_page(page)).collect()
    }

    /// Returns the blocks of one page. `page` is relative to the repository.
    pub fn of_page(page: &str) -> Vec<CodeBlock> {
        let text = read_source(page);
        let mut lines = text.lines().enumerate();
        let (mut blocks, mut previous) = (Vec::new(), "");
        while let Some((index, line)) = lines.next() {
            if let Some(info) = line.trim_start().strip_prefix("```") {
                let indent = &line[..line.len() - line.trim_start().len()];
                let body = lines.by_ref().map(|(_, line)| line);
                let code = body
                    .take_while(|line| line.trim() != "```")
                    .flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]);
                let marker = previous.strip_prefix("<!-- test: ");
                blocks.push(CodeBlock {
                    page: page.to_owned(),
                    line: index + 1,
                    language: info.split(' ').next().unwrap_or_default().to_owned(),
                    code: code.collect(),
                    test: marker.map(|rest| rest.trim_end_matches(" -->").to_owned()),
                });
            }
            if !line.trim().is_empty() {
                previous = line.trim();
            }
        }
        blocks
    }

    /// Returns whether the block names a dedicated test. Panics if that test does not exist or does not mention the page.
    pub fn has_dedicated_test(&self) -> bool {
        let Some(test) = &self.test else {
            return false;
        };
        let file_name = self.page.rsplit('/').next().unwrap_or_default();
        let is_mentioned = read_source(test).contains(file_name);
        assert!(is_mentioned, "{self}: {test} does not mention the page");
        true
    }

    /// Returns the code with `urls` in place of the example servers. The first URL also replaces `redis://localhost`.
    ///
    /// Panics if the code names any other Redis server, because a test must connect only to servers that it started.
    pub fn with_nodes(&self, urls: &[String]) -> String {
        let placeholder = |index: usize| format!("@NODE{index}@");
        let mut parts = self.code.split(EXAMPLE_SERVER);
        let mut code = parts.next().unwrap_or_default().to_owned();
        for rest in parts {
            // `redis://localhost:6380` and `redis://localhost.example` are other servers.
            if rest.starts_with(|c: char| c.is_alphanumeric() || "_.:-".contains(c)) {
                code.push_str(EXAMPLE_SERVER);
            } else {
                code.push_str(&placeholder(0));
            }
            code.push_str(rest);
        }
        for (index, example) in EXAMPLE_NODES.iter().enumerate() {
            code = code.replace(example, &placeholder(index));
        }
        for (before, _) in code.match_indices("://") {
            let mut words = code[..before].rsplit(|c: char| !c.is_alphanumeric() && c != '+');
            let scheme = words.next().unwrap_or_default();
            let is_server = ["redis", "valkey", "unix"].map(|name| scheme.starts_with(name));
            assert!(!is_server.contains(&true), "{self} names an unknown server");
        }
        for (index, url) in urls.iter().enumerate() {
            code = code.replace(&placeholder(index), url);
        }
        code
    }
}

impl fmt::Display for CodeBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.page, self.line)
    }
}
