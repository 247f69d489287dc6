//! Passwords and access tokens can be rotated while locks are held, and invalid credentials are reported clearly.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorlock::{Client, ClientBuilder, Credentials, ErrorKind, EventKind, Guard, Loss};
use quorlock_test_support::{Cluster, Server, ServerKind, Servers, TempDir, eventually_async};

use crate::helpers::{LONG, patient, patient_with_ttl, within, workload};

/// Leaves time for a rotation, the reconnect backoff and a pause of the machine.
const TTL: Duration = Duration::from_secs(6);
const PERMISSIONS: [&str; 3] = ["~*", "&*", "+@all"];

/// Replaces the user's password and closes the user's connections, as managed services do.
fn rotate(servers: &[Server], password: &str) {
    for server in servers {
        let password = format!(">{password}");
        let mut rules = vec!["ACL", "SETUSER", "app", "on", "resetpass", &password];
        rules.extend(PERMISSIONS);
        assert!(server.command(&rules).is_ok());
        server.command(&["CLIENT", "KILL", "USER", "app"]);
    }
}

fn set_all(servers: &[Server], option: &str, value: &str) {
    for server in servers {
        assert!(server.command(&["CONFIG", "SET", option, value]).is_ok());
    }
}

fn as_app(servers: &Servers) -> Vec<String> {
    let urls = servers.iter();
    urls.map(|server| format!("redis://app@{}", server.addr()))
        .collect()
}

async fn hold_many(client: &Client, count: usize) -> Vec<Guard> {
    let mut held = Vec::with_capacity(count);
    for number in 0..count {
        let guard = client.mutex(format!("l-{number}")).acquire(()).await;
        held.push(guard.expect("free"));
    }
    held
}

/// Waits until every lease has been renewed at least once more.
async fn renewed(client: &Client, held: &[Guard]) {
    let began = Instant::now();
    eventually_async(LONG, "all are renewed", || {
        assert_eq!(client.stats().expect("open").lost, 0);
        let without_renewal = TTL.saturating_sub(began.elapsed());
        held.iter().all(|guard| guard.remaining() > without_renewal)
    })
    .await;
    assert!(held.iter().all(Guard::is_held));
}

fn short_lived() -> ClientBuilder {
    patient().ttl(TTL)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_rotated_in_its_file_loses_no_lease() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let directory = TempDir::new().expect("a directory");
    let file = directory.join("password");
    rotate(&servers, "first-canary");
    fs::write(&file, "first-canary\n").expect("written");
    let client = short_lived().password_file(&file);
    let client = client.connect(as_app(&servers)).expect("valid");
    let held = hold_many(&client, workload(20, 1000)).await;
    for (number, password) in ["second-canary", "third-canary"].iter().enumerate() {
        // The file is updated after the servers, and the write is not atomic.
        rotate(&servers, password);
        let waiting = client.mutex(format!("more-{number}"));
        let waiting = tokio::spawn(async move { waiting.acquire(within(20_000)).await });
        for part in ["", &password[..5], password] {
            fs::write(&file, part).expect("written");
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
        renewed(&client, &held).await;
        let more = waiting.await.expect("no panic");
        assert!(
            more.expect("the call retries a rejected password")
                .is_held()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_rotated_through_a_provider_loses_no_lease() {
    let servers = Servers::start(3, ServerKind::Redis62.or_default());
    rotate(&servers, "first-canary");
    // The provider refreshes its cached password only after a server has rejected it.
    let (vault, cached) = (
        Arc::new(Mutex::new("first-canary")),
        Mutex::new("first-canary"),
    );
    let known = Arc::clone(&vault);
    let builder = short_lived().credentials_blocking(move |request| {
        assert!(request.node().starts_with("redis://127.0.0.1:"));
        let mut cached = cached.lock().expect("no panic");
        if request.was_refused() {
            *cached = *known.lock().expect("no panic");
        }
        Some(Credentials::new().password(*cached))
    });
    let client = builder.connect(as_app(&servers)).expect("valid");
    let held = hold_many(&client, workload(20, 1000)).await;
    *vault.lock().expect("no panic") = "second-canary";
    rotate(&servers, "second-canary");
    renewed(&client, &held).await;
}

/// Each token is a separate ACL user here, because a server closes the connections of a deleted user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: slow"]
async fn expiring_token_is_replaced_without_reconnecting() {
    let servers = Arc::new(Servers::start(3, ServerKind::Valkey));
    let (service, tokens) = (Arc::clone(&servers), Arc::new(AtomicU32::new(0)));
    let given = Arc::clone(&tokens);
    let builder = short_lived().credentials(move |request| {
        let (service, number) = (Arc::clone(&service), given.fetch_add(1, Ordering::Relaxed));
        async move {
            let is_it = |server: &&Server| request.node() == server.url();
            let server = service.iter().position(|server| is_it(&server))?;
            let user = format!("token-{number}");
            let mut rules = vec!["ACL", "SETUSER", &user, "on", ">canary"];
            rules.extend(PERMISSIONS);
            assert!(service[server].command(&rules).is_ok());
            let (service, gone) = (Arc::clone(&service), user.clone());
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(4)).await;
                service[server].command(&["ACL", "DELUSER", &gone]);
            });
            let credentials = Credentials::new().user(user).password("canary");
            Some(credentials.valid_for(Duration::from_secs(2)))
        }
    });
    let client = builder.connect(servers.urls()).expect("valid");
    let held = hold_many(&client, 100).await;
    let connections = || -> Vec<Option<String>> {
        let of = |server: &Server| {
            let stats = server.command(&["INFO", "stats"]).text()?;
            let mut lines = stats.lines();
            let count = lines.find_map(|line| line.strip_prefix("total_connections_received:"));
            count.map(str::to_owned)
        };
        servers.iter().map(of).collect()
    };
    let before = connections();
    assert!(before.iter().all(Option::is_some));
    // After this many new tokens, the first tokens have been deleted.
    let enough = tokens.load(Ordering::Relaxed) + 12;
    eventually_async(LONG, "new tokens", || {
        tokens.load(Ordering::Relaxed) >= enough
    })
    .await;
    renewed(&client, &held).await;
    assert_eq!(connections(), before, "on the same connections");
}

#[tokio::test]
async fn each_cluster_server_can_have_separate_credentials() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    let passwords: Vec<String> = (0..3).map(|number| format!("canary-{number}")).collect();
    for (server, password) in cluster.servers.iter().zip(&passwords) {
        rotate(std::slice::from_ref(server), password);
    }
    let by_node = cluster.servers.iter().map(Server::url).zip(passwords);
    let by_node: HashMap<String, String> = by_node.collect();
    let builder = patient().credentials_blocking(move |request| {
        let password = by_node.get(request.node())?;
        Some(Credentials::new().user("app").password(password))
    });
    let url = cluster.servers[0].url().replace("redis:", "redis+cluster:");
    let client = builder.connect([url]).expect("valid");
    // Twenty names are enough to reach every server.
    for number in 0..20 {
        let mutex = client.mutex(format!("a-{number}"));
        drop(mutex.acquire(within(20_000)).await.expect("free"));
    }
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn lost_lock_error_names_the_cause_of_the_failed_renewal() {
    let servers = Servers::start(3, ServerKind::Valkey);
    rotate(&servers, "first-canary");
    let urls = servers
        .iter()
        .map(|server| server.url_as("app", "first-canary"));
    let events = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&events);
    let builder = patient_with_ttl(Duration::from_secs(1)).on_event(move |event| {
        if event.kind == EventKind::Lost {
            let loss_details = (event.detail.to_string(), event.cause.clone());
            recorded.lock().expect("no panic").push(loss_details);
        }
    });
    let client = builder.connect(urls).expect("valid");
    type Breaks = fn(&Servers);
    let cases: [(Breaks, &str); 2] = [
        (
            |servers| set_all(servers, "min-replicas-to-write", "1"),
            "NOREPLICAS",
        ),
        (|servers| rotate(servers, "second-canary"), "WRONGPASS"),
    ];
    for (breaks, why) in cases {
        let guard = client.mutex(why).acquire(()).await.expect("free");
        breaks(&servers);
        assert_eq!(guard.lost().await, Loss::Expired);
        let error = guard.check().expect_err("lost");
        assert_eq!(
            (error.kind(), error.outcomes().len()),
            (ErrorKind::LeaseLost, 3)
        );
        assert!(error.to_string().contains(why), "{error}");
        eventually_async(LONG, "the event", || {
            !events.lock().expect("no panic").is_empty()
        })
        .await;
        let (reason, cause) = events.lock().expect("no panic").remove(0);
        assert_eq!(
            (&*reason, cause.matches(why).count()),
            ("expired", 3),
            "{cause}"
        );
        assert!(!format!("{error:?} {cause}").contains("canary"));
        set_all(&servers, "min-replicas-to-write", "0");
    }
}

#[tokio::test]
async fn credential_files_may_have_quotes_line_breaks_and_byte_order_marks() {
    let (servers, directory) = (Servers::start(1, ServerKind::Valkey), TempDir::new());
    let (directory, password) = (directory.expect("a directory"), "pass\"word'1");
    rotate(&servers, password);
    let wide = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let files = [
        password.into(),
        format!("{password}\n").into_bytes(),
        format!("\u{feff}{password}\r\n\r\n").into_bytes(),
        format!("\"{password}\"\n").into_bytes(),
        format!("  '{password}' ").into_bytes(),
        wide(&format!("\u{feff}{password}\r\n")),
    ];
    let (user, file) = (directory.join("user"), directory.join("password"));
    fs::write(&user, "\u{feff}\"app\"\r\n").expect("written");
    for bytes in files {
        fs::write(&file, &bytes).expect("written");
        let builder = patient().user_file(&user).password_file(&file);
        let client = builder.connect(servers.urls()).expect("valid");
        let guard = client.mutex("a").acquire(within(5000)).await;
        let guard = guard.unwrap_or_else(|error| panic!("{bytes:?}: {error}"));
        guard.release().await.expect("held");
    }
}

#[test]
fn invalid_credential_file_is_reported_before_connecting() {
    let directory = TempDir::new().expect("a directory");
    let config_error = |builder: ClientBuilder, url: &str| {
        let error = builder.connect([url]).expect_err("rejected");
        assert_eq!(error.kind(), ErrorKind::Config);
        let text = format!("{error} {error:?}");
        assert!(!text.contains("canary"), "{text}");
        (
            error.field().unwrap_or_default().to_owned(),
            error.message().to_owned(),
        )
    };
    let (none, file) = (directory.join("none"), directory.join("file"));
    let (url, named) = ("redis://127.0.0.1:1", |path: &Path| format!("{path:?}"));
    for (text, why) in [
        ("", "is empty"),
        ("\r\n", "is empty"),
        ("canary\ncanary", "one line"),
    ] {
        fs::write(&file, text).expect("written");
        let (field, message) = config_error(patient().password_file(&file), url);
        assert!(
            field == "password_file" && message.contains(why),
            "{message}"
        );
        assert!(message.contains(&named(&file)), "{message}");
    }
    fs::write(&file, "canary").expect("written");
    let builders = [
        (patient().user_file(&none), "user_file", "does not exist"),
        (
            patient().password_file(directory.path()),
            "password_file",
            "is a directory",
        ),
        (
            patient().tls_ca_file(&file),
            "tls_ca_file",
            "contains no certificate",
        ),
        (
            patient().tls_key_file(&file),
            "tls_cert_file",
            "required if tls_key_file is set",
        ),
        (
            patient().tls_ca_file(&file).tls_ca_pem("x"),
            "tls_ca_file",
            "tls_ca_pem, not both",
        ),
        (
            patient()
                .password_file(&file)
                .credentials(|_| async { None }),
            "credentials",
            "password_file, not both",
        ),
    ];
    for (builder, option, why) in builders {
        let (field, message) = config_error(builder, url);
        assert!(
            field == option && message.contains(why),
            "{field}: {message}"
        );
    }
    let (field, message) = config_error(
        patient().password_file(&file),
        "redis://:canary@127.0.0.1:1",
    );
    assert!(
        field == "password_file" && message.contains("redis://127.0.0.1:1"),
        "{message}"
    );
}

#[tokio::test]
async fn unusable_provider_result_is_reported() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let given = [
        (None, "credentials: the provider failed"),
        (
            Some(Credentials::new()),
            "credentials: the provider returned neither a password nor a certificate",
        ),
        (
            Some(Credentials::new().user("canary")),
            "credentials: the provider returned neither a password nor a certificate",
        ),
        (
            Some(Credentials::new().password("")),
            "credentials: the provider returned an empty password",
        ),
        (
            Some(Credentials::new().certificate("canary", "canary")),
            "credentials: tls_cert_pem: contains no certificate",
        ),
    ];
    for (credentials, why) in given {
        let asked = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&asked);
        let builder = patient().credentials(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            std::future::ready(credentials.clone())
        });
        let client = builder.connect(servers.urls()).expect("valid");
        let error = client
            .mutex("a")
            .acquire(within(300))
            .await
            .expect_err("no credentials");
        let text = format!("{error} {error:?}");
        assert!(text.contains(why) && !text.contains("canary"), "{text}");
        eventually_async(LONG, "the provider is called again", || {
            asked.load(Ordering::Relaxed) > 3
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_during_an_outage_share_one_result_of_the_provider() {
    for (lifetime, expected_calls) in [(Some(Duration::from_secs(3600)), 1), (None, 2)] {
        let servers = Servers::start(1, ServerKind::Valkey);
        rotate(&servers, "right");
        let calls = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&calls);
        let builder = patient().credentials(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            let credentials = Credentials::new().password("right");
            std::future::ready(Some(match lifetime {
                Some(lifetime) => credentials.valid_for(lifetime),
                None => credentials,
            }))
        });
        let client = builder.connect(as_app(&servers)).expect("valid");
        let _held = hold_many(&client, 1).await;
        servers[0].kill();
        eventually_async(LONG, "the provider is called", || {
            calls.load(Ordering::Relaxed) >= expected_calls
        })
        .await;
        // The holder makes about 20 attempts in this time.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            calls.load(Ordering::Relaxed),
            expected_calls,
            "{lifetime:?}"
        );
    }
}

/// A token service can lose a request. Waiting for that request to time out would let the locks expire.
#[tokio::test]
async fn hung_provider_call_is_followed_by_a_second_call() {
    let servers = Servers::start(1, ServerKind::Valkey);
    rotate(&servers, "right");
    let asked = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&asked);
    let builder = patient().credentials(move |_| {
        let hangs = count.fetch_add(1, Ordering::Relaxed) == 0;
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            Some(Credentials::new().user("app").password("right"))
        }
    });
    let client = builder.connect(servers.urls()).expect("valid");
    let guard = client.mutex("a").acquire(within(9_000)).await;
    guard
        .expect("by the second call")
        .release()
        .await
        .expect("held");
    assert_eq!(asked.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn invalid_password_in_a_file_fails_immediately_if_no_password_ever_worked() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let directory = TempDir::new().expect("a directory");
    rotate(&servers, "right");
    let file = directory.join("password");
    fs::write(&file, "wrong").expect("written");
    let client = patient()
        .password_file(&file)
        .connect(as_app(&servers))
        .expect("valid");
    let error = client
        .mutex("a")
        .acquire(within(600_000))
        .await
        .expect_err("rejected");
    assert!(
        error.to_string().contains("permission: WRONGPASS"),
        "{error}"
    );
}
