//! Reaching a server: name, socket, TLS, login. Each phase has its own bound.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::config::{Endpoint, Login, Target};
use crate::error::{Fault, FaultClass};
use crate::node::redis::connect_failure::{connect_timed_out, of_primary, slow_lookup};
use crate::node::redis::connection::{Connection, Stream};
use crate::node::redis::ear::Subscriber;
use crate::node::redis::handshake::{ClusterKind, Handshake, HandshakeOutcome, run_handshake};
use crate::node::redis::identity::Identity;
use crate::node::redis::owner::Dialer;
use crate::node::redis::peer::ClientInfo;
use crate::node::redis::promises::check_wait_allowed as check_promises;
use crate::node::redis::run::LocalAddr;
use crate::node::redis::scheme::{probe_for_plain_text, probe_for_tls};
use crate::node::redis::sentinel::{Primary, find_primary};
use crate::node::redis::tcp::{TcpStream, connect};
use crate::node::redis::tls::Tls;
use crate::node::redis::tls_failure::TlsFailure;
use crate::platform::connect_to_path;
use crate::protocol::{Encoded, RespValue, classify, waiter_number};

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
    plan: &Arc<Dialer>,
    previous: Option<ClientInfo>,
) -> Result<Opened, Fault> {
    let identity = plan.identity(&plan.address).await?;
    let (stream, own_end, primary) = reach_node(plan, &identity).await?;
    let is_first = previous.is_none();
    let late = "timed out waiting for the replies to HELLO 3 and the handshake";
    let logged_in = establish(plan, stream, previous, &own_end, &identity, primary);
    let session = within(plan.settings.connect_timeout, late, logged_in).await;
    match (session, &plan.address.target) {
        // Suspect a wrong URL scheme only if no earlier connection is on record. Otherwise the server is just down.
        (Err(fault), Target::Tcp { at, tls: false }) if is_first => {
            Err(probe_for_tls(plan, at, fault).await)
        }
        (Ok(Opened::Server(mut session)), _)
            if session.handshake.capabilities.dedicated_subscriber =>
        {
            let ear = Subscriber::open(plan).await;
            session.handshake.capabilities.wake = ear.is_listening();
            session.subscriber = Some(ear);
            Ok(Opened::Server(session))
        }
        (session, _) => session,
    }
}

/// Opens a connection that only subscribes to the client's wake-up channel.
pub(super) async fn listen(plan: &Dialer) -> Result<Connection, Fault> {
    let identity = plan.identity(&plan.address).await?;
    let (stream, ..) = reach_node(plan, &identity).await?;
    let subscribed = async {
        let mut connection = connection(plan, stream);
        connection.log_in(&identity.login).await?;
        connection.expect_subscription();
        let subscribe = Encoded::plain(&["SUBSCRIBE", &plan.settings.wake_channel]);
        match connection.exchange(&[subscribe]).await?.pop() {
            Some(RespValue::Error(code, text)) => Err(classify(&code, &text)),
            _ => Ok(connection),
        }
    };
    let late = "no subscription in time";
    within(plan.settings.connect_timeout, late, subscribed).await
}

/// Connects to the server that the address currently refers to. Returns the stream, its local end, and the primary
/// if sentinels named the server.
async fn reach_node(
    plan: &Dialer,
    identity: &Identity,
) -> Result<(Box<dyn Stream>, LocalAddr, Option<Primary>), Fault> {
    let bound = plan.settings.connect_timeout;
    let tls = identity.tls.as_ref();
    let (stream, own_end) = match &plan.address.target {
        Target::Tcp { at, .. } => reach(plan, at, tls).await?,
        Target::Sentinel { .. } => {
            let primary = find_primary(plan, tls).await?;
            let reached = reach(plan, &primary.at, tls).await;
            let (stream, own_end) = reached.map_err(|fault| of_primary(&primary.at, fault))?;
            return Ok((stream, own_end, Some(primary)));
        }
        Target::Unix { path } => {
            let connected = async { connect_to_path(path).await.map_err(|e| unreachable(&e)) };
            let stream = within(bound, "no connection in time", connected).await?;
            (
                Box::new(stream) as Box<dyn Stream>,
                LocalAddr::Unix(path.clone()),
            )
        }
        Target::Memory { .. } | Target::Cluster { .. } => {
            return Err(Fault::refused(
                FaultClass::Unsupported,
                "not the address of a server",
            ));
        }
    };
    Ok((stream, own_end, None))
}

/// Connects to `at`, with TLS if `tls` is given. Returns the stream and its local address.
pub(super) async fn reach(
    plan: &Dialer,
    at: &Endpoint,
    tls: Option<&Tls>,
) -> Result<(Box<dyn Stream>, LocalAddr), Fault> {
    let bound = plan.settings.connect_timeout;
    let stream = tcp(plan, at).await?;
    let own_end = LocalAddr::Tcp(stream.local_addr().ok());
    let Some(tls) = tls else {
        return Ok((Box::new(stream), own_end));
    };
    let name = plan.address.tls_name(at);
    let late = "no end of the TLS handshake in time";
    let mut handshake = pin!(within(bound, late, tls.handshake(name, stream)));
    // A plain-text server may read the TLS hello as an incomplete command and never reply. Probe for that if the
    // handshake is slow.
    let secured = match timeout(bound / 4, &mut handshake).await {
        Ok(secured) => secured,
        Err(_) => match probe_for_plain_text(plan, at).await {
            Some(fault) => Err(fault),
            None => handshake.await,
        },
    };
    match secured {
        Ok(secured) => Ok((Box::new(secured), own_end)),
        Err(fault) if fault.detail == TlsFailure::NoTls.message() => {
            Err(probe_for_plain_text(plan, at).await.unwrap_or(fault))
        }
        Err(mut fault) => {
            if fault.detail == TlsFailure::Unknown.message()
                && let Some(problems) = plan.settings.sources.machine_cas.problems()
            {
                fault.detail = format!("{} ({problems})", fault.detail).into();
            }
            Err(fault)
        }
    }
}

/// Sends one command to `at` over a temporary connection and returns the reply.
pub(super) async fn ask(
    plan: &Dialer,
    at: &Endpoint,
    tls: Option<&Tls>,
    login: &Login,
    question: &Encoded,
) -> Result<RespValue, Fault> {
    let (stream, _) = reach(plan, at, tls).await?;
    let mut connection = Connection::new(stream, String::new(), Box::new(|_| {}));
    let asked = async {
        connection.log_in(login).await?;
        let mut answers = connection.exchange(std::slice::from_ref(question)).await?;
        Ok(answers.pop().unwrap_or(RespValue::Other))
    };
    let answer = within(plan.settings.connect_timeout, "no answer in time", asked).await;
    match answer {
        Err(fault) if tls.is_none() => Err(probe_for_tls(plan, at, fault).await),
        answer => answer,
    }
}

pub(super) async fn within<T>(
    bound: Duration,
    late: &'static str,
    phase: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    match timeout(bound, phase).await {
        Ok(result) => result,
        Err(_) => Err(Fault::refused(FaultClass::Timeout, late)),
    }
}

/// Resolves the host name and tries its addresses in order. The remaining time is split evenly among the remaining
/// addresses, so that one unreachable address cannot use all of `connect_timeout`.
pub(super) async fn tcp(plan: &Dialer, at: &Endpoint) -> Result<TcpStream, Fault> {
    let deadline = Instant::now() + plan.settings.connect_timeout;
    let unknown = |detail| Fault::refused(FaultClass::Unreachable, detail);
    let addresses = timeout_at(deadline, plan.resolver.addresses(at)).await;
    let addresses = addresses.map_err(|_| slow_lookup())?.map_err(unknown)?;
    let was_slow = Instant::now() + plan.settings.connect_timeout / 2 > deadline;
    let mut last = unknown("the host's name has no address");
    for (index, address) in addresses.iter().enumerate() {
        let left = deadline.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - index).unwrap_or(u32::MAX);
        match timeout_at(Instant::now() + share, connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            // In WebAssembly the host runtime resolves the name while it connects.
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                last = unknown("the host's name is not known");
            }
            Ok(Err(error)) => last = unreachable(&error),
            Err(_) if was_slow => last = slow_lookup(),
            Err(_) => last = connect_timed_out(at),
        }
    }
    Err(last)
}

fn unreachable(error: &io::Error) -> Fault {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, NetworkUnreachable, NotFound, PermissionDenied,
    };
    let detail = match error.kind() {
        ConnectionRefused => "connection refused",
        NotFound => "there is no such socket",
        PermissionDenied => "no permission to connect",
        HostUnreachable | NetworkUnreachable => "no route to the host",
        _ => "no connection can be made",
    };
    Fault::refused(FaultClass::Unreachable, detail)
}

/// Wraps `stream` in a connection that forwards wake-up messages to the client's waiters.
fn connection(plan: &Dialer, stream: Box<dyn Stream>) -> Connection {
    let (channel, wake) = (plan.settings.wake_channel.clone(), plan.wake.clone());
    let on_message = move |payload: &[u8]| {
        if let Some(number) = waiter_number(payload) {
            // The receiver is gone once the client is closed.
            let _ = wake.send(number);
        }
    };
    Connection::new(stream, channel, Box::new(on_message))
}

async fn establish(
    plan: &Dialer,
    stream: Box<dyn Stream>,
    previous: Option<ClientInfo>,
    own_end: &LocalAddr,
    identity: &Identity,
    primary: Option<Primary>,
) -> Result<Opened, Fault> {
    let mut connection = connection(plan, stream);
    let outcome = async {
        let logged_in = connection.log_in(&identity.login).await;
        let told = plan
            .logins
            .record_login(logged_in, &plan.settings.sources)?;
        let outcome = run_handshake(&mut connection, plan, &told, previous, own_end).await?;
        // During a failover, the sentinels or the cluster may still name a server that has been demoted.
        if let HandshakeOutcome::Server(handshake) = &outcome
            && plan.address.is_group()
            && handshake.info.role.as_deref() == Some("slave")
        {
            let why = "the server that should be the primary is a replica";
            return Err(Fault::refused(FaultClass::Transient, why));
        }
        if matches!(outcome, HandshakeOutcome::Server(_)) {
            check_promises(&mut connection, plan.address.min_replicas).await?;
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
        HandshakeOutcome::Cluster(grouping) => Opened::Cluster(grouping),
    })
}
