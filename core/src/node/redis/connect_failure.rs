use crate::config::{Endpoint, Target};
use crate::error::{Fault, FaultClass};
use crate::node::redis::owner::Dialer;

pub(super) fn slow_lookup() -> Fault {
    let why = "the DNS lookup of the host name took too long. Check the name servers, or increase connect_timeout";
    Fault::refused(FaultClass::Timeout, why)
}

/// Returns the error for a connection attempt to `at` that timed out.
pub(super) fn connect_timed_out(at: &Endpoint) -> Fault {
    // In WebAssembly the host runtime looks up the name as part of connecting.
    let includes_lookup =
        cfg!(target_family = "wasm") && at.host.parse::<std::net::IpAddr>().is_err();
    let why = match includes_lookup {
        true => "no connection in time, including the DNS lookup of the host name",
        false => "no connection in time",
    };
    Fault::refused(FaultClass::Timeout, why)
}

/// Names the primary in an error about connecting to it. Its address is not in the URL.
pub(super) fn of_primary(at: &Endpoint, fault: Fault) -> Fault {
    let advice = "check the addresses in sentinel monitor and replica-announce-ip";
    announced("the sentinels announce the primary", at, advice, fault)
}

fn announced(who: &str, at: &Endpoint, advice: &str, fault: Fault) -> Fault {
    if !matches!(fault.class, FaultClass::Unreachable | FaultClass::Timeout) {
        return fault;
    }
    let why = &fault.detail;
    let detail = format!("{who} at {at}: {why}. If that server is running, {advice}");
    Fault {
        detail: detail.into(),
        ..fault
    }
}

impl Dialer {
    /// Names the server in an error if a cluster announced its address.
    pub(super) fn name_cluster_member(&self, fault: Fault) -> Fault {
        match (&self.settings.shard, &self.address.target) {
            (Some(shard), Target::Tcp { at, .. }) if shard.is_announced => {
                let advice = "check cluster-announce-ip and cluster-announce-port";
                announced("the cluster announces a server", at, advice, fault)
            }
            _ => fault,
        }
    }

    /// Returns the error for a command that times out during the node's first connection attempt.
    pub(super) fn still_connecting(&self) -> Fault {
        let fault = match self.resolver.is_busy() {
            true => slow_lookup(),
            false => Fault::refused(FaultClass::Timeout, "no connection in time"),
        };
        match self.sentinels.primary() {
            Some(Ok(primary)) => of_primary(&primary.at, fault),
            Some(Err(failover)) => failover,
            None => self.name_cluster_member(fault),
        }
    }
}
