//! Records until when each client could not rely on each server. The Refusal and Progress oracles read this record.

/// The end of a fault that never heals.
pub(crate) const NEVER: u64 = u64::MAX / 2;

/// The end of the latest fault on each route, in microseconds since the start of the run.
pub(crate) struct Disturbances {
    servers: usize,
    /// Indexed like `Net::wires`.
    until: Vec<u64>,
    /// The same without the faults that never heal.
    healed: Vec<u64>,
}

impl Disturbances {
    pub(crate) fn new(clients: usize, servers: usize) -> Self {
        Disturbances {
            servers,
            until: vec![0; clients * servers],
            healed: vec![0; clients * servers],
        }
    }

    /// Records a fault between one client and one server.
    pub(crate) fn route(&mut self, route: usize, until: u64) {
        self.until[route] = self.until[route].max(until);
        if until < NEVER {
            self.healed[route] = self.healed[route].max(until);
        }
    }

    /// Records a fault of a server, which affects every client.
    pub(crate) fn server(&mut self, node: usize, until: u64) {
        for route in (node..self.until.len()).step_by(self.servers) {
            self.route(route, until);
        }
    }

    /// Records a fault of a client, which affects all its connections.
    pub(crate) fn client(&mut self, client: usize, until: u64) {
        for node in 0..self.servers {
            self.route(client * self.servers + node, until);
        }
    }

    /// Returns the end of the latest fault between `client` and `node`, or 0 if there was none.
    pub(crate) fn until(&self, client: usize, node: usize) -> u64 {
        self.until[client * self.servers + node]
    }

    /// Returns true if a fault on any route of `client` has lasted beyond `time`.
    pub(crate) fn any_since(&self, client: usize, time: u64) -> bool {
        (0..self.servers).any(|node| self.until(client, node) > time)
    }

    /// Returns the end of the latest temporary fault on any route of `client`, or 0 if there was none.
    pub(crate) fn healed(&self, client: usize) -> u64 {
        let routes = &self.healed[client * self.servers..][..self.servers];
        routes.iter().copied().max().unwrap_or(0)
    }
}
