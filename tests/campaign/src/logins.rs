//! The ACL users of the servers. Current workers log in as `app`, whose password is rotated and read from a file. Workers
//! of the previous release have a fixed password in their URL, so both ways to log in are exercised.

use std::fs;
use std::net::SocketAddr;

use quorlock_test_support::{ServerOptions, TempDir};

use crate::process::Version;

const FIXED_PASSWORD: &str = "fixed-canary";

pub struct Logins(TempDir);

impl Logins {
    pub fn new() -> Self {
        let logins = Logins(TempDir::new().expect("a directory"));
        logins.set_password("canary", || ());
        logins
    }

    /// Makes a server read its users from a file, so that a restart does not restore an old password.
    pub fn configure(&self, options: ServerOptions) -> ServerOptions {
        options.config(format!("aclfile {}", self.0.join("users").display()))
    }

    pub fn url(&self, version: Version, node: SocketAddr) -> String {
        match version {
            Version::Previous => format!("redis://previous:{FIXED_PASSWORD}@{node}"),
            Version::Current => format!("redis://app@{node}"),
        }
    }

    pub fn password_file(&self) -> String {
        self.0.join("password").display().to_string()
    }

    /// Writes the password of `app` to the servers' file, calls `reload`, and then writes it to the clients' file.
    pub fn set_password(&self, password: &str, reload: impl FnOnce()) {
        let all = "~* &* +@all";
        let users = format!(
            "user default on nopass {all}\nuser previous on >{FIXED_PASSWORD} {all}\nuser app on >{password} {all}\n"
        );
        fs::write(self.0.join("users"), users).expect("a file");
        reload();
        fs::write(self.password_file(), password).expect("a file");
    }
}
