//! The servers on which the pages' code blocks run.
//!
//! By default, each block gets empty servers. `tests/docs/test_shared_server.py` passes its servers in
//! `QUORLOCK_TEST_PAGE_PORTS` instead, so that the blocks of all languages see each other's keys.

use crate::{ServerKind, Servers};

/// Three servers for code blocks. The first also stands for `redis://localhost`.
#[derive(Debug)]
pub struct PageServers {
    /// `None` if the servers are shared with other tests.
    own: Option<Servers>,
    urls: Vec<String>,
}

impl PageServers {
    /// Starts the servers, unless the environment names shared ones.
    pub fn start() -> Self {
        let Ok(ports) = std::env::var("QUORLOCK_TEST_PAGE_PORTS") else {
            let own = Servers::start(3, ServerKind::Valkey);
            return Self {
                urls: own.urls(),
                own: Some(own),
            };
        };
        // The ports replace 7001, 7002, 7003 and 6379.
        let ports: Vec<&str> = ports.split(',').collect();
        let urls = [3, 1, 2].map(|index| format!("redis://127.0.0.1:{}", ports[index]));
        Self {
            own: None,
            urls: urls.into(),
        }
    }

    /// Returns the URLs of all three servers.
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Returns the URLs for a block that names no server.
    ///
    /// With shared servers, this is only `redis://localhost`, because a majority of three would hide its keys.
    pub fn default_urls(&self) -> &[String] {
        &self.urls[..if self.is_shared() { 1 } else { 3 }]
    }

    /// Returns whether the tests of other languages use the same servers.
    pub fn is_shared(&self) -> bool {
        self.own.is_none()
    }

    /// Deletes all keys, unless the servers are shared.
    pub fn reset(&self) {
        for server in self.own.iter().flatten() {
            server.command(&["FLUSHALL"]);
        }
    }

    /// Returns whether every block has already run on these servers.
    ///
    /// Each block must then succeed twice in a row, but may skip work that is done.
    pub fn is_repeat(&self) -> bool {
        self.is_shared() && std::env::var_os("QUORLOCK_TEST_PAGE_REPEAT").is_some()
    }
}
