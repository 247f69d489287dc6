//! Tests the warnings about settings that are valid, but probably a mistake.

use std::sync::mpsc;

use quorlock::{Client, EventKind};

/// Returns the names of the warnings that a client emits until its first call has finished.
async fn warnings(url: &str, prefix: &str) -> Vec<String> {
    let (sender, names) = mpsc::channel();
    let builder = Client::builder().key_prefix(prefix).on_event(move |event| {
        if event.kind == EventKind::Warned {
            let _ = sender.send(event.detail.to_string());
        }
    });
    let client = builder.connect([url]).expect("valid");
    let health = client.health().await.expect("client is open");
    let names: Vec<String> = names.try_iter().collect();
    for name in &names {
        assert!(health.warnings.iter().any(|one| one.name() == name));
    }
    names
}

#[tokio::test]
async fn prefix_with_whitespace_warns_once() {
    for prefix in ["billing: # our team", "billing: ", "billing:\u{a0}"] {
        assert_eq!(warnings("memory://", prefix).await, ["prefix_whitespace"]);
    }
    assert!(warnings("memory://", "billing:").await.is_empty());
}

#[tokio::test]
async fn disabling_the_tls_hostname_check_warns_once() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("rediss://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let unchecked = format!("{url}?tls_check_hostname=false");
    assert_eq!(warnings(&unchecked, "").await, ["hostname_unchecked"]);
    assert!(warnings(&url, "").await.is_empty());
}
