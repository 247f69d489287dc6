//! The ACL users of the servers. Current workers log in as `app`, whose password is rotated and read from a file. Workers
//! of the previous release have a fixed password in their URL, so both ways to log in are exercised.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorlock_server_tests::Version;
use quorlock_test_support::{Server, ServerOptions};

use crate::faults::order;

const KEPT: &str = "kept-canary";

pub struct Logins {
    /// The users of all servers. They read it when they start, so that a restart brings no old password back.
    users: PathBuf,
    password: PathBuf,
    changes: u32,
}

impl Logins {
    pub fn new(folder: &Path) -> Self {
        let logins = Logins {
            users: folder.join("users"),
            password: folder.join("password"),
            changes: 0,
        };
        logins.write_users();
        logins.write_password();
        logins
    }

    pub fn of_servers(&self, options: ServerOptions) -> ServerOptions {
        options.config(format!("aclfile {}", self.users.display()))
    }

    pub fn url(&self, version: Version, node: SocketAddr) -> String {
        match version {
            Version::Before => format!("redis://before:{KEPT}@{node}"),
            Version::Today => format!("redis://app@{node}"),
        }
    }

    /// What a worker is told besides its nodes.
    pub fn password_file(&self, version: Version) -> Option<String> {
        (version == Version::Today).then(|| self.password.display().to_string())
    }

    /// Gives `app` another password, on one server after the other, and ends its connections, as services do. Whoever
    /// writes the password's file is later than the servers: `between` takes that time.
    pub fn change(&mut self, servers: &[Server], between: impl Fn()) {
        self.changes += 1;
        self.write_users();
        for server in servers {
            order(server, &["ACL", "LOAD"]);
            order(server, &["CLIENT", "KILL", "USER", "app"]);
        }
        between();
        self.write_password();
    }

    fn write_users(&self) {
        let all = "~* &* +@all";
        let users = format!(
            "user default on nopass {all}\nuser before on >{KEPT} {all}\nuser app on >{} {all}\n",
            self.current()
        );
        fs::write(&self.users, users).expect("a file");
    }

    fn write_password(&self) {
        fs::write(&self.password, self.current()).expect("a file");
    }

    fn current(&self) -> String {
        format!("canary-{}", self.changes)
    }
}
