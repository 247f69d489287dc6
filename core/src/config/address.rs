//! Where a node is and how to log in there: one server, or a group of them that has one vote.

use std::fmt;

/// One node's address and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Where it is.
    pub target: Target,
    /// Who logs in.
    pub login: Login,
    /// Who logs in at the sentinels, which have users of their own.
    pub sentinel_login: Login,
    /// The database number.
    pub db: u32,
    /// How many replicas must have a grant before it counts; 0 asks none.
    pub min_replicas: u8,
    /// The name to send as SNI and to expect in the certificate of every server. Default: the host.
    pub tls_server_name: Option<String>,
    /// The name to expect of the sentinels. Default: `tls_server_name`.
    pub sentinel_tls_server_name: Option<String>,
    /// False accepts a trusted certificate for any name, from servers and from sentinels.
    pub tls_check_hostname: bool,
}

/// The name of the server in a TLS handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsName<'a> {
    /// The host name or IP address. A host name is sent as SNI.
    pub host: &'a str,
    /// Whether the certificate must be valid for `host`.
    pub is_checked: bool,
}

/// The kind of place a node is at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A TCP port, with TLS or without.
    Tcp {
        /// Which.
        at: Endpoint,
        /// `rediss://`.
        tls: bool,
    },
    /// A Unix socket.
    Unix {
        /// Its path.
        path: String,
    },
    /// The primary that sentinels watch over, wherever it is.
    Sentinel {
        /// The sentinels.
        sentinels: Vec<Endpoint>,
        /// What they call the primary.
        primary: String,
        /// `rediss+sentinel://`, which holds for the sentinels as well.
        tls: bool,
    },
    /// A cluster, of which each lock is on one server.
    Cluster {
        /// Members that know the others.
        seeds: Vec<Endpoint>,
        /// `rediss+cluster://`.
        tls: bool,
    },
    /// The embedded node of this name, in this process.
    Memory {
        /// May be empty.
        name: String,
    },
}

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// Name or address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// A user and a password, never shown.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Login {
    /// The ACL user; servers call it `default` when absent.
    pub user: Option<String>,
    /// The password.
    pub password: Option<String>,
}

impl Login {
    /// The user and the password as a server wants them: without a user it is the server's `default`, and a user of
    /// its ACL that needs no password takes any.
    pub fn user_and_password(&self) -> (&str, &str) {
        let user = self.user.as_deref().unwrap_or("default");
        (user, self.password.as_deref().unwrap_or_default())
    }
}

impl NodeAddress {
    /// A node that asks for no login and no replicas.
    pub(super) fn from_target(target: Target) -> Self {
        NodeAddress {
            target,
            login: Login::default(),
            sentinel_login: Login::default(),
            db: 0,
            min_replicas: 0,
            tls_server_name: None,
            sentinel_tls_server_name: None,
            tls_check_hostname: true,
        }
    }

    /// Returns the TLS server name for a connection to `at`.
    pub fn tls_name<'a>(&'a self, at: &'a Endpoint) -> TlsName<'a> {
        let is_sentinel =
            matches!(&self.target, Target::Sentinel { sentinels, .. } if sentinels.contains(at));
        let of_sentinel = self
            .sentinel_tls_server_name
            .as_ref()
            .filter(|_| is_sentinel);
        let name = of_sentinel.or(self.tls_server_name.as_ref());
        TlsName {
            host: name.unwrap_or(&at.host),
            is_checked: self.tls_check_hostname,
        }
    }

    /// True where several servers have this one vote, of which one can take another's place.
    pub fn is_group(&self) -> bool {
        matches!(
            self.target,
            Target::Sentinel { .. } | Target::Cluster { .. }
        )
    }

    /// What stands for this address among the servers that are found behind it.
    pub fn own_endpoint(&self) -> Endpoint {
        match &self.target {
            Target::Tcp { at, .. } => at.clone(),
            // No server has this port.
            _ => Endpoint {
                host: String::new(),
                port: 0,
            },
        }
    }

    /// One server of this group, by itself.
    pub fn member_address(&self, at: Endpoint) -> Self {
        if at == self.own_endpoint() {
            return self.clone();
        }
        let tls = self.target.is_tls();
        NodeAddress {
            target: Target::Tcp { at, tls },
            ..self.clone()
        }
    }
}

impl Target {
    /// True where TLS is asked for.
    pub fn is_tls(&self) -> bool {
        match self {
            Target::Tcp { tls, .. }
            | Target::Sentinel { tls, .. }
            | Target::Cluster { tls, .. } => *tls,
            Target::Unix { .. } | Target::Memory { .. } => false,
        }
    }

    /// The members of a cluster that are named, where it is one.
    pub fn seeds(&self) -> &[Endpoint] {
        match self {
            Target::Cluster { seeds, .. } => seeds,
            Target::Tcp { at, .. } => std::slice::from_ref(at),
            _ => &[],
        }
    }

    /// The names and addresses that the URL has.
    pub fn hosts(&self) -> Vec<String> {
        let endpoints = match self {
            Target::Sentinel { sentinels, .. } => sentinels,
            _ => self.seeds(),
        };
        endpoints.iter().map(|at| at.host.clone()).collect()
    }

    /// True where both are certainly the same server or group, which would vote twice.
    pub(super) fn overlaps(&self, other: &Target) -> bool {
        let meet =
            |some: &[Endpoint], others: &[Endpoint]| some.iter().any(|at| others.contains(at));
        match (self, other) {
            (Target::Tcp { at, .. }, Target::Tcp { at: other, .. }) => at == other,
            (
                Target::Sentinel {
                    sentinels, primary, ..
                },
                Target::Sentinel {
                    sentinels: others,
                    primary: other,
                    ..
                },
            ) => primary == other && meet(sentinels, others),
            (Target::Cluster { seeds, .. }, Target::Cluster { seeds: others, .. }) => {
                meet(seeds, others)
            }
            (Target::Cluster { seeds, .. }, Target::Tcp { at, .. })
            | (Target::Tcp { at, .. }, Target::Cluster { seeds, .. }) => seeds.contains(at),
            _ => self == other,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The address without user and password: what errors, events and `inspect` call the node.
impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.target.is_tls() {
            "rediss"
        } else {
            "redis"
        };
        let list = |many: &[Endpoint]| {
            let many: Vec<String> = many.iter().map(Endpoint::to_string).collect();
            many.join(",")
        };
        match &self.target {
            Target::Tcp { at, .. } if self.db != 0 => {
                return write!(f, "{scheme}://{at}/{}", self.db);
            }
            Target::Tcp { at, .. } => return write!(f, "{scheme}://{at}"),
            Target::Memory { name } => return write!(f, "memory://{name}"),
            Target::Cluster { seeds, .. } => {
                write!(f, "{scheme}+cluster://{}", list(seeds))?;
            }
            Target::Unix { path } => write!(f, "unix://{path}")?,
            Target::Sentinel {
                sentinels, primary, ..
            } => write!(f, "{scheme}+sentinel://{}/{primary}", list(sentinels))?,
        }
        match self.db {
            0 => Ok(()),
            db => write!(f, "?db={db}"),
        }
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeAddress({self})")
    }
}
