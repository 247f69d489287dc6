//! The client detects a cluster behind a `redis://` URL, and shards behind a single address.

use std::fs;
use std::thread;
use std::time::Duration;

use quorlock::{ErrorKind, RestartGuard, Warning, blocking};
use quorlock_test_support::{
    Cluster, PortReservation, Rule, Server, ServerKind, Service, ServiceOptions, TempDir, TlsFiles,
    eventually,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use crate::helpers::{LONG, assert_nothing_held, patient, within};

const NAMES: [&str; 6] = ["a", "b", "invoice:42", "{user}:1", "x{a}y", "deploy"];

fn connect(url: &str) -> blocking::Client {
    let builder = patient().ttl(Duration::from_secs(20));
    builder.connect([url]).expect("valid").into()
}

/// Acquires, renews, hands over, waits for and releases locks of every type, in many slots.
fn every_lock_works(client: &blocking::Client) {
    let guards: Vec<_> = NAMES
        .map(|name| client.mutex(name).acquire(within(10_000)).expect("free"))
        .into_iter()
        .collect();
    for guard in guards {
        guard.extend().expect("held");
        let before = guard.fencing_token().expect("a fencing token");
        let ticket = guard.detach().expect("held");
        let adopted = client.adopt(&ticket).expect("handed over");
        assert!(adopted.fencing_token() > Some(before));
        adopted.extend().expect("held");
        adopted.complete().expect("held");
    }
    let permits = client.semaphore("permits", 3);
    let all: Vec<_> = (0..3)
        .map(|_| permits.acquire(within(10_000)).expect("free"))
        .collect();
    assert!(permits.try_acquire(()).expect("an answer").is_none());
    thread::scope(|scope| {
        let waiter = scope.spawn(|| permits.acquire(within(20_000)).expect("released"));
        eventually(LONG, "a waiter", || {
            permits.inspect().expect("a view").nodes[0].waiters == Some(1)
        });
        for guard in all {
            guard.extend().expect("held");
            guard.release().expect("held");
        }
        waiter.join().expect("no panic").release().expect("held");
    });
    let both = client
        .multi(["{job}:a", "{job}:b"])
        .acquire(within(10_000))
        .expect("one slot");
    both.extend().expect("held");
    both.release().expect("held");
    let reader = client
        .rwlock("r")
        .read()
        .acquire(within(10_000))
        .expect("free");
    reader.extend().expect("held");
    reader.release().expect("held");
}

#[test]
fn a_cluster_is_found_behind_an_ordinary_url() {
    for (kind, shards) in [
        (ServerKind::Valkey, 1),
        (ServerKind::Redis82.or_default(), 3),
    ] {
        let cluster = Cluster::start(kind, shards, 0);
        let last = &cluster.servers[shards - 1];
        let client = connect(&last.url());
        every_lock_works(&client);
        let health = client.health().expect("a report");
        assert_eq!(health.nodes[0].mode.as_deref(), Some("cluster"));
        // A client with a `redis+cluster://` URL shares the same locks.
        let held = client.mutex("shared").acquire(()).expect("free");
        let other = connect(&cluster.url(""));
        assert!(
            other
                .mutex("shared")
                .try_acquire(())
                .expect("an answer")
                .is_none()
        );
        held.release().expect("held");
        assert_nothing_held(&cluster.servers);
    }
}

#[test]
fn cluster_listed_as_several_nodes_is_rejected() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    let urls = cluster.servers.iter().map(Server::url);
    let client: blocking::Client = patient().connect(urls).expect("valid").into();
    let error = client
        .mutex("a")
        .acquire(within(5_000))
        .expect_err("one cluster");
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("same"), "{error}");
    let health = client.health().expect("a report");
    assert!(!health.has_quorum(), "{health:?}");
}

/// This happens behind the port mapping of a container or a tunnel.
#[test]
fn single_server_cluster_may_announce_an_unreachable_address() {
    let cluster = Cluster::start(ServerKind::Valkey, 1, 0);
    let nowhere = PortReservation::new().expect("a port").port().to_string();
    let server = &cluster.servers[0];
    assert!(
        server
            .command(&["CONFIG", "SET", "cluster-announce-port", &nowhere])
            .is_ok()
    );
    for url in [
        server.url(),
        server.url().replace("redis:", "redis+cluster:"),
    ] {
        every_lock_works(&connect(&url));
    }
}

#[test]
fn shards_behind_one_address_are_found() {
    const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
    const CROSS_SLOT_VARIANT: &str = "ERR eval/evalsha command keys must be in same slot";
    for (kind, refusal) in [
        (ServerKind::Valkey, CROSS_SLOT),
        (ServerKind::Redis62.or_default(), CROSS_SLOT_VARIANT),
    ] {
        let server = Server::start(kind);
        let service = Service::start(&server, Rule::hidden_shards_with_error(refusal));
        every_lock_works(&connect(&service.url()));
        let guarded = patient().restart_guard(RestartGuard::On);
        let guarded: blocking::Client = guarded.connect([service.url()]).expect("valid").into();
        let health = guarded.health().expect("a report");
        assert!(health.has_quorum(), "{health:?}");
        let hides = |warning: &Warning| warning.name() == "run_unknown";
        assert!(health.warnings.iter().any(hides), "{health:?}");
        let errors = service.errors();
        let crossed = errors.iter().filter(|error| error.as_str() == refusal);
        assert_eq!(crossed.count(), 2, "asked once by each client: {errors:?}");
        assert_nothing_held(std::slice::from_ref(&server));
    }
}

#[test]
fn server_in_cluster_mode_works_through_its_unix_socket() {
    let cluster = Cluster::start(ServerKind::Valkey, 1, 0);
    every_lock_works(&connect(&cluster.servers[0].unix_url()));
    assert_nothing_held(&cluster.servers);
}

/// Writes a certificate for `name`, its key and its CA certificate to files in `directory`.
fn certificate(name: &str, directory: &TempDir) -> TlsFiles {
    let mut params = CertificateParams::new(Vec::<String>::new()).expect("valid");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"));
    let authority = authority.expect("signed");
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec![name.to_owned()]).expect("valid");
    let certificate = params.signed_by(&key, &authority).expect("signed");
    let file = |name: &str, text: String| {
        let path = directory.path().join(name);
        fs::write(&path, text).expect("written");
        path
    };
    TlsFiles {
        certificate: file("certificate.pem", certificate.pem()),
        key: file("key.pem", key.serialize_pem()),
        authority: file("authority.pem", authority.pem()),
    }
}

#[test]
#[ignore = "long: slow"]
fn certificate_for_the_url_host_is_accepted_for_all_cluster_servers() {
    for (name, is_good) in [("localhost", true), ("elsewhere.example", false)] {
        let cluster = Cluster::start(ServerKind::Valkey, 1, 0);
        let directory = TempDir::new().expect("a directory");
        let files = certificate(name, &directory);
        let service = ServiceOptions::new(&cluster.servers[0])
            .tls(files.clone())
            .start();
        let port = service.addr().port().to_string();
        for (option, value) in [
            ("cluster-announce-ip", "127.0.0.1"),
            ("cluster-announce-port", &port),
        ] {
            assert!(
                cluster.servers[0]
                    .command(&["CONFIG", "SET", option, value])
                    .is_ok()
            );
        }
        let url = format!("rediss+cluster://localhost:{port}");
        let client: blocking::Client = patient()
            .tls_ca_pem(fs::read_to_string(&files.authority).expect("written"))
            .connect([url])
            .expect("valid")
            .into();
        let taken = client.mutex("a").acquire(within(2_000));
        match is_good {
            true => taken
                .expect("the certificate matches the URL's host")
                .release()
                .expect("held"),
            false => {
                let error = taken.expect_err("the certificate is for another host");
                assert!(error.to_string().contains("does not match"), "{error}");
                continue;
            }
        };
    }
}
