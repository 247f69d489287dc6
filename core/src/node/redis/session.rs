//! Opens a [`Session`]: a connection that is logged in, has passed the handshake, and is ready for commands.
//!
//! This file runs the steps of one connection attempt in order. The dialer supplies the stream, `auth` the credentials
//! and `handshake` the server's capabilities. If the server turns out to be part of a cluster, the connection is
//! dropped and the caller is informed instead. The driver retries failed attempts.

use std::sync::Arc;

use tokio::time::Instant;

use crate::config::Target;
use crate::error::{Fault, FaultClass};
use crate::node::redis::auth::Identity;
use crate::node::redis::client_kill::ClientInfo;
use crate::node::redis::connection::{Connection, Stream};
use crate::node::redis::dialer::{Dialer, LocalAddr, within};
use crate::node::redis::handshake::{
    Handshake, HandshakeOutcome, check_wait_allowed, run_handshake,
};
use crate::node::redis::sentinel::Primary;
use crate::node::redis::settings::ClusterKind;
use crate::node::redis::subscriber::Subscriber;

/// A connection that has completed the handshake and is ready for commands.
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) handshake: Handshake,
    /// The separate Pub/Sub connection, if the server needs one.
    pub(super) subscriber: Option<Subscriber>,
    /// When the connection's credentials expire.
    pub(super) credentials_expire_at: Option<Instant>,
    /// Set if sentinels named the server.
    pub(super) primary: Option<Primary>,
}

/// What a connection attempt found at the node's address.
pub(super) enum Opened {
    Server(Box<Session>),
    /// A cluster, which needs one connection for each shard.
    Cluster(ClusterKind),
}

/// Connects, logs in and runs the handshake. `previous` is the node's last connection, which may still be open on the
/// server.
pub(super) async fn open_session(
    dialer: &Arc<Dialer>,
    previous: Option<ClientInfo>,
) -> Result<Opened, Fault> {
    let identity = dialer.auth.identity(&dialer.config.address).await?;
    let (stream, local_addr, primary) = dialer.connect_to_node(&identity).await?;
    let is_first = previous.is_none();
    let message = "timed out waiting for the replies to HELLO 3 and the handshake";
    let logged_in = establish(dialer, stream, previous, &local_addr, &identity, primary);
    let session = within(dialer.config.settings.connect_timeout, message, logged_in).await;
    match (session, &dialer.config.address.target) {
        // Suspect a wrong URL scheme only if no earlier connection is on record. Otherwise the server is just down.
        (Err(fault), Target::Tcp { at, tls: false }) if is_first => {
            Err(dialer.probe_for_tls(at, fault).await)
        }
        (Ok(Opened::Server(mut session)), _)
            if session.handshake.capabilities.dedicated_subscriber =>
        {
            let subscriber = Subscriber::open(dialer).await;
            session.handshake.capabilities.wake = subscriber.is_listening();
            session.subscriber = Some(subscriber);
            Ok(Opened::Server(session))
        }
        (session, _) => session,
    }
}

/// Logs in on `stream`, runs the handshake, and checks that the server is usable as configured.
async fn establish(
    dialer: &Dialer,
    stream: Box<dyn Stream>,
    previous: Option<ClientInfo>,
    local_addr: &LocalAddr,
    identity: &Identity,
    primary: Option<Primary>,
) -> Result<Opened, Fault> {
    let mut connection = dialer.new_connection(stream);
    let outcome = async {
        let logged_in = connection.log_in(&identity.login).await;
        let hello = dialer.auth.record_login(logged_in)?;
        let outcome = run_handshake(&mut connection, dialer, &hello, previous, local_addr).await?;
        // During a failover, the sentinels or the cluster may still name a server that has been demoted.
        if let HandshakeOutcome::Server(handshake) = &outcome
            && dialer.config.address.is_group()
            && handshake.info.role.as_deref() == Some("slave")
        {
            let why = "the announced primary is a replica. A failover may be in progress";
            return Err(Fault::refused(FaultClass::Transient, why));
        }
        if matches!(outcome, HandshakeOutcome::Server(_)) {
            check_wait_allowed(&mut connection, dialer.config.address.min_replicas).await?;
        }
        Ok(outcome)
    };
    // No caller's command was sent, so none of them may have run.
    let outcome = outcome.await.map_err(|fault| Fault {
        may_have_run: false,
        ..fault
    })?;
    Ok(match outcome {
        HandshakeOutcome::Server(mut handshake) => {
            handshake.capabilities.hides_failovers =
                primary.as_ref().is_some_and(Primary::hides_failovers);
            Opened::Server(Box::new(Session {
                connection,
                handshake: *handshake,
                subscriber: None,
                credentials_expire_at: identity.expires_at,
                primary,
            }))
        }
        HandshakeOutcome::Cluster(kind) => Opened::Cluster(kind),
    })
}
