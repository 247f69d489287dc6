//! Runs the shell and configuration blocks of every Markdown page.
//!
//! A block runs in an empty directory. Its `PATH` has only the real `quorlock`, a few basic tools, and stand-ins for the
//! reader's own programs. Installation and `make` commands are recorded instead of run, and `docs_installation.rs`
//! checks them. A block that needs any other tool must name a dedicated test in a `<!-- test: PATH -->` comment.

use std::os::unix::fs::symlink;
use std::process::Command;

use quorlock_test_support::{CodeBlock, PageServers, TempDir};

use crate::docs_installation::{Project, RECORDED_TOOLS};
use crate::rig::{CONNECT_TIMEOUT, Running, run};

/// The system tools that a block can use.
const BASIC_TOOLS: [&str; 12] = [
    "bash", "cat", "chmod", "date", "echo", "grep", "head", "mkdir", "sh", "sleep", "tail", "true",
];

/// The paths at which the pages keep the node list.
const NODES_FILES: [&str; 2] = ["/etc/quorlock/nodes", "/run/secrets/quorlock-nodes"];

/// The directives that a systemd unit can use, with their sections.
const SYSTEMD_DIRECTIVES: [(&str, &str); 4] = [
    ("[Unit]", "After Description Wants"),
    (
        "[Service]",
        "Environment ExecStart KillMode Restart RestartPreventExitStatus RestartSec TimeoutStopSec Type User",
    ),
    ("[Timer]", "AccuracySec OnCalendar"),
    ("[Install]", "WantedBy"),
];

/// A directory in which one block runs.
struct Sandbox<'a> {
    directory: TempDir,
    servers: &'a PageServers,
    /// The names of the reader's programs that the block must start.
    programs: Vec<String>,
}

impl<'a> Sandbox<'a> {
    fn new(block: &CodeBlock, servers: &'a PageServers) -> Self {
        let directory = TempDir::new().expect("a directory");
        let path = std::env::var_os("PATH").expect("set");
        for tool in BASIC_TOOLS {
            let mut candidates = std::env::split_paths(&path).map(|bin| bin.join(tool));
            let found = candidates.find(|candidate| candidate.exists());
            symlink(found.expect(tool), directory.join(tool)).expect("linked");
        }
        // The name `quorlock` stays free in the working directory, because `git clone` creates it.
        std::fs::create_dir(directory.join("bin")).expect("created");
        let command = env!("CARGO_BIN_EXE_quorlock");
        symlink(command, directory.join("bin/quorlock")).expect("linked");
        let nodes = servers.default_urls().join("\n");
        std::fs::write(directory.join("nodes"), nodes).expect("written");

        let words = block.code.split([' ', '\n', '"']);
        let names = words.map(|word| word.trim_start_matches("./"));
        let programs: Vec<String> = names
            .filter(|name| *name == "importer" || name.ends_with(".sh") && !name.contains('/'))
            .map(str::to_owned)
            .collect();
        // A link to one script avoids executing a file that another thread's child process still has open for writing.
        let stand_in = quorlock_test_support::repository().join("core/cli/tests/stand-in.sh");
        for program in &programs {
            if !directory.join(program).exists() {
                symlink(&stand_in, directory.join(program)).expect("linked");
            }
        }
        servers.reset();
        Sandbox {
            directory,
            servers,
            programs,
        }
    }

    /// Runs `script` in Bash. Panics if a command fails, or if one of the reader's programs never starts.
    fn run(&self, block: &CodeBlock, script: &str) {
        self.run_once(block, script);
        if self.servers.is_repeat() {
            self.run_once(block, script);
        }
        // On shared servers, another block may already have run the same firing of a schedule.
        if self.servers.is_shared() {
            return;
        }
        let started = self.read("started");
        for program in &self.programs {
            assert!(started.contains(program), "{block} never runs {program}");
        }
    }

    /// Runs `script` in Bash, and panics if a command fails.
    fn run_once(&self, block: &CodeBlock, script: &str) {
        let root = self.directory.path().display();
        let mut script = script.replace("/usr/local/bin/", "");
        for path in NODES_FILES {
            script = script.replace(path, &format!("{root}/nodes"));
        }
        let mut shell = Command::new(self.directory.join("bash"));
        shell
            .args(["-e", "-o", "pipefail", "-c", &script])
            .current_dir(self.directory.path())
            .env_clear()
            .envs([CONNECT_TIMEOUT])
            .env("HOME", self.directory.path())
            .env("PATH", format!("{root}/bin:{root}"))
            .stdin(std::process::Stdio::null());
        if !script.contains("QUORLOCK_NODES_FILE") && !script.contains("--nodes") {
            shell.env("QUORLOCK_NODES", self.servers.default_urls().join(","));
        }
        let ended = Running::spawn(shell).end();
        assert_eq!(ended.code, Some(0), "{block}: {ended:?}");
    }

    /// Returns the text of a file in the sandbox, or an empty string if the file does not exist.
    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.join(name)).unwrap_or_default()
    }
}

/// Returns the blocks in one of `languages` that have no dedicated test. Panics if there are none.
fn blocks(languages: &[&str]) -> Vec<CodeBlock> {
    let mut blocks = CodeBlock::all();
    blocks.retain(|block| languages.contains(&&*block.language) && !block.has_dedicated_test());
    assert!(!blocks.is_empty(), "no page has a block in {languages:?}");
    blocks
}

/// Returns the lines of a configuration file, without comments and empty lines.
fn settings(code: &str) -> impl Iterator<Item = &str> {
    let lines = code.lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Runs `check` on every block, and then fails with the locations of all blocks for which it panicked.
fn check_each(blocks: &[CodeBlock], check: impl Fn(&CodeBlock)) {
    let fails = |block: &&CodeBlock| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(block))).is_err()
    };
    let failed: Vec<String> = blocks
        .iter()
        .filter(fails)
        .map(|block| block.to_string())
        .collect();
    assert!(failed.is_empty(), "these blocks failed: {failed:?}");
}

#[test]
fn every_shell_block_runs() {
    let servers = PageServers::start();
    let project = Project::read();
    let recorders = RECORDED_TOOLS.map(|tool| format!("{tool}() {{ record {tool} \"$@\"; }}\n"));
    let mut prelude = format!(
        "record() {{ (IFS=$'\\t'; echo \"$*\" >>\"$HOME/recorded\"); [[ $2 != clone ]] || mkdir -p quorlock; }}\n{}",
        recorders.concat()
    );
    if servers.is_shared() {
        // The reader confirms a repair that finds jobs, and a repeated `publish` exits with 77 for its duplicate.
        let duplicate = if servers.is_repeat() { 77 } else { 0 };
        prelude += &format!(
            "quorlock() {{ case $1 in
                forget | free-queued) command quorlock \"$@\" --yes ;;
                publish) command quorlock \"$@\" || {{ local code=$?; ((code == {duplicate})) || return $code; }} ;;
                *) command quorlock \"$@\" ;;
            esac; }}\n"
        );
    }
    check_each(&blocks(&["sh", "bash", "shell", "console"]), |block| {
        let sandbox = Sandbox::new(block, &servers);
        sandbox.run(
            block,
            &(prelude.clone() + &block.with_nodes(servers.urls())),
        );
        for command in sandbox.read("recorded").lines() {
            let words: Vec<&str> = command.split('\t').collect();
            if let Err(problem) = project.check(&words) {
                panic!("{block}: {}: {problem}", words.join(" "));
            }
        }
    });
}

/// Converts a crontab to a script that runs each job once.
fn crontab_script(code: &str) -> String {
    let convert = |line: &str| {
        if line.starts_with(|c: char| c.is_ascii_uppercase()) {
            // The sandbox has a separate `PATH`.
            return format!("export {}\n", line.replace("PATH=", "CRON_PATH="));
        }
        let mut command = line;
        for max in [59, 23, 31, 12, 7] {
            let (field, rest) = command.split_once(' ').expect("five time fields");
            let is_valid = |part: &str| part == "*" || part.parse().is_ok_and(|n: u8| n <= max);
            assert!(field.split([',', '-', '/']).all(is_valid), "{line}");
            command = rest.trim_start();
        }
        assert!(!command.replace("\\%", "").contains('%'), "unescaped %");
        command.replace("\\%", "%") + "\n"
    };
    settings(code).map(convert).collect()
}

/// Converts a systemd unit to a script that runs its `ExecStart` with its `Environment`.
fn systemd_script(code: &str) -> String {
    let (mut section, mut exports, mut command) = ("", String::new(), None);
    for line in settings(code) {
        let Some((name, value)) = line.split_once('=') else {
            section = line;
            continue;
        };
        let is_known = |(known, names): &(&str, &str)| {
            *known == section && names.split(' ').any(|known| known == name)
        };
        assert!(SYSTEMD_DIRECTIVES.iter().any(is_known), "{section} {name}");
        assert!(!value.replace("%%", "").contains('%'), "unescaped %");
        match name {
            "Environment" => exports += &format!("export {value}\n"),
            "ExecStart" => command = Some(value),
            _ => {}
        }
    }
    (exports + command.expect("an ExecStart")).replace("%%", "%")
}

/// Converts a Dockerfile to a script that runs its `ENTRYPOINT` and `CMD` with its `ENV`.
fn dockerfile_script(code: &str) -> String {
    let (mut exports, mut command) = (String::new(), String::new());
    for line in settings(code) {
        match line.split_once(' ').expect("an instruction") {
            ("ENV", value) => exports += &format!("export {value}\n"),
            ("ENTRYPOINT" | "CMD", value) => {
                let words: Vec<String> = serde_json::from_str(value).expect("a JSON array");
                command += &format!("'{}' ", words.join("' '"));
            }
            (other, _) => assert!(["FROM", "COPY"].contains(&other), "untested: {line}"),
        }
    }
    exports + &command
}

#[test]
fn the_commands_in_crontabs_units_and_dockerfiles_run() {
    let servers = PageServers::start();
    check_each(&blocks(&["crontab", "systemd", "dockerfile"]), |block| {
        let code = block.with_nodes(servers.urls());
        let script = match block.language.as_str() {
            "crontab" => crontab_script(&code),
            "systemd" => systemd_script(&code),
            _ => dockerfile_script(&code),
        };
        let sandbox = Sandbox::new(block, &servers);
        assert!(!sandbox.programs.is_empty(), "{block} starts no program");
        sandbox.run(block, &script);
    });
}

#[test]
fn the_documented_nodes_files_are_accepted() {
    let servers = PageServers::start();
    let mut files = CodeBlock::of_page("docs/guides/shell.md");
    files.retain(|block| block.code.contains("redis://"));
    assert_eq!(files.len(), 2);
    check_each(&files, |block| {
        let sandbox = Sandbox::new(block, &servers);
        let path = sandbox.directory.join("nodes");
        std::fs::write(path, block.with_nodes(servers.urls())).expect("written");
        sandbox.run(block, "quorlock run job --nodes-file nodes -- true");
    });
}

#[test]
fn the_variables_in_yaml_blocks_exist() {
    let help = run(&["run", "--help"]).out;
    for block in blocks(&["yaml"]) {
        let words = block.code.split(|c: char| !c.is_alphanumeric() && c != '_');
        for variable in words.filter(|word| word.starts_with("QUORLOCK_")) {
            let is_known = help.contains(&format!("[env: {variable}]"));
            assert!(is_known, "{block}: {variable}");
        }
    }
}
