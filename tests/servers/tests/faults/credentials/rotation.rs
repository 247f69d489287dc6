//! Logins that change: passwords that are rotated and tokens that run out, while locks are held.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorlock::{Client, ClientBuilder, Credentials, ErrorKind, EventKind, Guard, Loss};
use quorlock_test_support::{Cluster, Server, ServerKind, Servers, TempDir, eventually_async};

use crate::helpers::{LONG, patient, within, workload};

const RIGHTS: [&str; 3] = ["~*", "&*", "+@all"];

/// Gives the user this password and no other, and ends its connections, as services do.
fn rotate(servers: &[Server], password: &str) {
    for server in servers {
        let password = format!(">{password}");
        let mut rules = vec!["ACL", "SETUSER", "app", "on", "resetpass", &password];
        rules.extend(RIGHTS);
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

/// Every lease is renewed at least once more.
async fn renewed(client: &Client, held: &[Guard]) {
    let stats = || client.stats().expect("open");
    let enough = stats().renewed + 2 * held.len() as u64;
    eventually_async(LONG, "all are renewed", || {
        let stats = stats();
        assert_eq!(stats.lost, 0);
        stats.renewed >= enough
    })
    .await;
    assert!(held.iter().all(Guard::is_held));
}

fn short_lived() -> ClientBuilder {
    patient().ttl(Duration::from_secs(4))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_that_is_rotated_in_its_file_costs_no_lease() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let folder = TempDir::new().expect("a folder");
    let file = folder.join("password");
    rotate(&servers, "first-canary");
    fs::write(&file, "first-canary\n").expect("written");
    let client = short_lived().password_file(&file);
    let client = client.connect(as_app(&servers)).expect("valid");
    let held = hold_many(&client, workload(20, 1000)).await;
    for (number, password) in ["second-canary", "third-canary"].iter().enumerate() {
        // Whoever writes the file is later than the servers, and not done at once.
        rotate(&servers, password);
        let waiting = client.mutex(format!("more-{number}"));
        let waiting = tokio::spawn(async move { waiting.acquire(within(20_000)).await });
        for part in ["", &password[..5], password] {
            fs::write(&file, part).expect("written");
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
        renewed(&client, &held).await;
        let more = waiting.await.expect("no panic");
        assert!(more.expect("a refused login ends no call").is_held());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_is_asked_for_another_password_and_no_lease_is_lost() {
    let servers = Servers::start(3, ServerKind::Redis62.or_default());
    rotate(&servers, "first-canary");
    // What the function has kept is only given up where a server has refused it.
    let (vault, kept) = (
        Arc::new(Mutex::new("first-canary")),
        Mutex::new("first-canary"),
    );
    let known = Arc::clone(&vault);
    let builder = short_lived().credentials_blocking(move |request| {
        assert!(request.node().starts_with("redis://127.0.0.1:"));
        let mut kept = kept.lock().expect("no panic");
        if request.was_refused() {
            *kept = *known.lock().expect("no panic");
        }
        Some(Credentials::new().password(*kept))
    });
    let client = builder.connect(as_app(&servers)).expect("valid");
    let held = hold_many(&client, workload(20, 1000)).await;
    *vault.lock().expect("no panic") = "second-canary";
    rotate(&servers, "second-canary");
    renewed(&client, &held).await;
}

/// Each token is a user of its own here: a server ends the connections of one that it has no more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: slow"]
async fn a_token_is_replaced_in_time_on_the_connection_that_has_it() {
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
            rules.extend(RIGHTS);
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
    // The first tokens are long gone by then.
    let enough = tokens.load(Ordering::Relaxed) + 12;
    eventually_async(LONG, "new tokens", || {
        tokens.load(Ordering::Relaxed) >= enough
    })
    .await;
    renewed(&client, &held).await;
    assert_eq!(connections(), before, "on the same connections");
}

#[tokio::test]
async fn each_server_of_a_cluster_has_its_own_login() {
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
    // So many names are on every server.
    for number in 0..20 {
        let mutex = client.mutex(format!("a-{number}"));
        drop(mutex.acquire(within(20_000)).await.expect("free"));
    }
}

#[tokio::test]
async fn a_loss_names_what_kept_the_nodes_from_renewing() {
    let servers = Servers::start(3, ServerKind::Valkey);
    rotate(&servers, "first-canary");
    let urls = servers
        .iter()
        .map(|server| server.url_as("app", "first-canary"));
    let events = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&events);
    let builder = patient()
        .ttl(Duration::from_secs(1))
        .on_event(move |event| {
            if event.kind == EventKind::Lost {
                let told = (event.detail.to_string(), event.cause.clone());
                heard.lock().expect("no panic").push(told);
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
async fn files_are_read_as_people_save_them() {
    let (servers, folder) = (Servers::start(1, ServerKind::Valkey), TempDir::new());
    let (folder, password) = (folder.expect("a folder"), "pass\"word'1");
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
    let (user, file) = (folder.join("user"), folder.join("password"));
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
fn what_is_wrong_with_a_file_is_said_before_anything_is_sent() {
    let folder = TempDir::new().expect("a folder");
    let refused = |builder: ClientBuilder, url: &str| {
        let error = builder.connect([url]).expect_err("refused");
        assert_eq!(error.kind(), ErrorKind::Config);
        let text = format!("{error} {error:?}");
        assert!(!text.contains("canary"), "{text}");
        (
            error.field().unwrap_or_default().to_owned(),
            error.message().to_owned(),
        )
    };
    let (none, file) = (folder.join("none"), folder.join("file"));
    let (url, named) = ("redis://127.0.0.1:1", |path: &Path| format!("{path:?}"));
    for (text, why) in [
        ("", "is empty"),
        ("\r\n", "is empty"),
        ("canary\ncanary", "one line"),
    ] {
        fs::write(&file, text).expect("written");
        let (field, message) = refused(patient().password_file(&file), url);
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
            patient().password_file(folder.path()),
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
        let (field, message) = refused(builder, url);
        assert!(
            field == option && message.contains(why),
            "{field}: {message}"
        );
    }
    let (field, message) = refused(
        patient().password_file(&file),
        "redis://:canary@127.0.0.1:1",
    );
    assert!(
        field == "password_file" && message.contains("redis://127.0.0.1:1"),
        "{message}"
    );
}

#[tokio::test]
async fn a_function_that_gives_nothing_of_use_is_named() {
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
            .expect_err("no login");
        let text = format!("{error} {error:?}");
        assert!(text.contains(why) && !text.contains("canary"), "{text}");
        eventually_async(LONG, "asked again", || asked.load(Ordering::Relaxed) > 3).await;
    }
}

/// As where a service that gives tokens loses a request: the locks would run out before it is given up.
#[tokio::test]
async fn a_call_that_hangs_is_not_waited_for_alone() {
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
async fn a_wrong_password_in_a_file_is_told_at_once_where_none_ever_worked() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let folder = TempDir::new().expect("a folder");
    rotate(&servers, "right");
    let file = folder.join("password");
    fs::write(&file, "wrong").expect("written");
    let client = patient()
        .password_file(&file)
        .connect(as_app(&servers))
        .expect("valid");
    let error = client
        .mutex("a")
        .acquire(within(600_000))
        .await
        .expect_err("refused");
    assert!(
        error.to_string().contains("permission: WRONGPASS"),
        "{error}"
    );
}
