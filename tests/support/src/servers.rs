//! Starts a group of independent servers for a quorum.

use std::io;
use std::ops::Deref;
use std::thread;

use crate::{Server, ServerOptions};

/// Servers of one kind, started in parallel. Used as a slice of [`Server`].
#[derive(Debug)]
pub struct Servers {
    servers: Vec<Server>,
}

impl Servers {
    /// Starts `count` servers from a [`crate::ServerKind`] or [`ServerOptions`]. Panics if any server fails to start.
    pub fn start(count: usize, options: impl Into<ServerOptions>) -> Servers {
        let options = options.into();
        Servers::try_start(count, &options)
            .unwrap_or_else(|error| panic!("{:?} failed to start: {error}", options.kind))
    }

    /// Starts `count` servers. If any server fails to start, the others are killed.
    pub fn try_start(count: usize, options: &ServerOptions) -> io::Result<Servers> {
        let servers: io::Result<Vec<Server>> = thread::scope(|scope| {
            let starting: Vec<_> = (0..count)
                .map(|_| scope.spawn(|| options.start()))
                .collect();
            // Join all threads before returning the first error.
            let started: Vec<_> = starting
                .into_iter()
                .map(|thread| thread.join().expect("start does not panic"))
                .collect();
            started.into_iter().collect()
        });
        Ok(Servers { servers: servers? })
    }

    /// Returns the URLs of the servers.
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(Server::url).collect()
    }
}

impl FromIterator<Server> for Servers {
    fn from_iter<I: IntoIterator<Item = Server>>(servers: I) -> Self {
        Servers {
            servers: Vec::from_iter(servers),
        }
    }
}

impl Deref for Servers {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}

impl<'a> IntoIterator for &'a Servers {
    type Item = &'a Server;
    type IntoIter = std::slice::Iter<'a, Server>;

    fn into_iter(self) -> Self::IntoIter {
        self.servers.iter()
    }
}
