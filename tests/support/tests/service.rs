//! Tests the managed service emulator, `Service`, with a plain Redis client.

use std::io::ErrorKind;
use std::time::Duration;

use quorlock_test_support::{
    Decision, Reply, RespConnection, Rule, Server, ServerKind, Service, ServiceOptions, eventually,
};

fn run(connection: &mut RespConnection, command: &str) -> Reply {
    let words: Vec<&str> = command.split(' ').collect();
    connection.command(&words).expect("an answer")
}

fn set_name(server: &Server, name: &str) {
    server.command(&["SET", "name", name]);
}

#[test]
fn every_ruling_keeps_the_order_of_a_pipeline() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(
        &server,
        Rule::new(|command| match &*command[0] {
            b"GONE" => Decision::reject("ERR unknown command 'GONE'"),
            b"GET" => Decision::change_text(|text| text.to_uppercase()),
            b"OLD" => Decision::Rewrite(vec![b"ECHO".to_vec(), b"new".to_vec()]),
            b"QUOTA" => Decision::ReplyAndClose(Reply::Error("ERR quota".into())),
            _ => Decision::Pass,
        }),
    );
    let mut client = RespConnection::tcp(service.addr()).expect("accepts");
    for command in [
        "SET k ab",
        "GONE",
        "GET k",
        "GONE",
        "OLD",
        "GET nothing",
        "QUOTA",
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        client.send(&words).expect("sent");
    }
    let gone = Reply::Error("ERR unknown command 'GONE'".into());
    let expected = [
        Reply::Simple("OK".into()),
        gone.clone(),
        Reply::bulk("AB"),
        gone,
        Reply::bulk("new"),
        Reply::Bulk(None),
        Reply::Error("ERR quota".into()),
    ];
    for reply in expected {
        assert_eq!(client.read().expect("an answer"), reply);
    }
    assert_eq!(
        client.read().expect_err("ended").kind(),
        ErrorKind::UnexpectedEof
    );
    let gone = "ERR unknown command 'GONE'";
    assert_eq!(service.errors(), [gone, gone, "ERR quota"]);
    assert_eq!(server.command(&["GET", "k"]), Reply::bulk("ab"));
}

#[test]
fn by_connection_rule_has_separate_state_for_each_connection() {
    let server = Server::start(ServerKind::Valkey);
    let count = || {
        let mut commands = 0;
        move |_: &[Vec<u8>]| {
            commands += 1;
            Decision::Answer(Reply::Int(commands))
        }
    };
    let service = Service::start(&server, Rule::by_connection(count));
    let connect = || RespConnection::tcp(service.addr()).expect("accepts");
    let (mut one, mut other) = (connect(), connect());
    assert_eq!(run(&mut one, "PING"), Reply::Int(1));
    assert_eq!(run(&mut one, "PING"), Reply::Int(2));
    assert_eq!(run(&mut other, "PING"), Reply::Int(1));
    // New rules also apply to existing connections.
    service.set_rules([]);
    assert_eq!(run(&mut one, "PING"), Reply::Simple("PONG".into()));
    assert_eq!(service.connections(), 2);
}

#[test]
fn pubsub_messages_are_not_treated_as_replies() {
    let server = Server::start(ServerKind::Valkey);
    let changed = Rule::new(|_| Decision::change_text(|text| text + "!"));
    let service = Service::start(&server, changed);
    for protocol in ["2", "3"] {
        let mut client = RespConnection::tcp(service.addr()).expect("accepts");
        run(&mut client, &format!("HELLO {protocol}"));
        client.send(&["SUBSCRIBE", "a", "b"]).expect("sent");
        for channel in ["a", "b"] {
            let confirmed = client.read().expect("confirmed");
            assert_eq!(confirmed.items()[1], Reply::bulk(channel), "{confirmed:?}");
        }
        server.command(&["PUBLISH", "b", "hello"]);
        let message = client.read().expect("a message");
        assert_eq!(message.items()[2], Reply::bulk("hello"), "{message:?}");
        client.send(&["UNSUBSCRIBE", "a", "b"]).expect("sent");
        for _ in 0..2 {
            client.read().expect("confirmed");
        }
        assert_eq!(run(&mut client, "ECHO a"), Reply::bulk("a!"));
    }
}

#[test]
fn switching_servers_keeps_client_connections_and_subscriptions() {
    let servers: Vec<Server> = (0..2).map(|_| Server::start(ServerKind::Valkey)).collect();
    set_name(&servers[0], "first");
    servers[1].command(&["SELECT", "0"]);
    set_name(&servers[1], "second");
    let service = ServiceOptions::new(&servers[0]).keeps_connections().start();
    let connect = || RespConnection::tcp(service.addr()).expect("accepts");
    let (mut client, mut listener) = (connect(), connect());
    run(&mut client, "HELLO 3");
    run(&mut listener, "HELLO 3");
    run(&mut listener, "SUBSCRIBE news");
    assert_eq!(run(&mut client, "GET name"), Reply::bulk("first"));

    service.switch_to(&servers[1]);
    assert_eq!(run(&mut client, "GET name"), Reply::bulk("second"));
    eventually(
        Duration::from_secs(5),
        "the new server has the subscriber",
        || servers[1].command(&["PUBLISH", "news", "x"]) == Reply::Int(1),
    );
    assert!(matches!(
        listener.read().expect("a message"),
        Reply::Push(_)
    ));

    // If the server is killed, only the pending commands fail.
    client.send(&["BLPOP", "nothing", "0"]).expect("sent");
    eventually(Duration::from_secs(5), "the client is blocked", || {
        let clients = servers[1].command(&["INFO", "clients"]).text();
        clients.is_some_and(|clients| clients.contains("blocked_clients:1"))
    });
    servers[1].kill();
    let failed = client.read().expect("an answer");
    assert_eq!(failed.error(), Some("ERR upstream failure"));
    client.send(&["GET", "name"]).expect("sent");
    service.switch_to(&servers[0]);
    assert_eq!(
        client.read().expect("a reply from the new server"),
        Reply::bulk("first")
    );
    assert_eq!(service.connections(), 2);
}

#[test]
fn client_is_disconnected_by_default_when_the_server_is_killed() {
    let server = Server::start(ServerKind::Valkey);
    let service = ServiceOptions::new(&server).start();
    let mut client = RespConnection::tcp(service.addr()).expect("accepts");
    run(&mut client, "PING");
    server.kill();
    assert_eq!(
        client.read().expect_err("ended").kind(),
        ErrorKind::UnexpectedEof
    );
}

#[test]
fn new_connections_rotate_through_the_servers() {
    let servers: Vec<Server> = (0..2).map(|_| Server::start(ServerKind::Valkey)).collect();
    set_name(&servers[0], "even");
    set_name(&servers[1], "odd");
    let service = ServiceOptions::round_robin(&servers).start();
    for name in ["even", "odd", "even"] {
        let mut client = RespConnection::tcp(service.addr()).expect("accepts");
        assert_eq!(run(&mut client, "GET name"), Reply::bulk(name));
    }
}

/// Formats a reply as a short string.
fn summary(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) | Reply::Push(items) => {
            items.iter().map(summary).collect::<Vec<_>>().join(" ")
        }
        Reply::Map(pairs) => {
            let pair = |(key, value): &(Reply, Reply)| summary(key) + " " + &summary(value);
            pairs.iter().map(pair).collect::<Vec<_>>().join(" ")
        }
        Reply::Int(number) => number.to_string(),
        _ if reply.is_nil() => "nothing".to_owned(),
        _ => reply
            .text()
            .or(reply.error().map(str::to_owned))
            .unwrap_or_default(),
    }
}

/// Sends the commands through a service with `rule`, and checks that each reply contains the expected string.
#[track_caller]
fn assert_replies(rule: Rule, kind: ServerKind, cases: &[(&str, &str)]) {
    let server = Server::start(kind);
    let service = Service::start(&server, rule);
    let mut client = RespConnection::tcp(service.addr()).expect("accepts");
    for (command, expected) in cases {
        // `|` represents a space inside an argument.
        let words: Vec<String> = command
            .split(' ')
            .map(|word| word.replace('|', " "))
            .collect();
        let reply = client.command(&words).expect("an answer");
        let printed = summary(&reply);
        assert!(printed.contains(expected), "{kind:?}: {command}: {printed}");
    }
}

#[test]
fn strict_scripts_rejects_undeclared_keys() {
    for kind in ServerKind::tested() {
        let cases = [
            ("EVAL return|redis.call('SET',KEYS[1],ARGV[1]) 1 k v", "OK"),
            (
                "EVAL return|redis.call('get',KEYS[1]..'x') 1 k",
                "undeclared key: GET kx",
            ),
            (
                "EVAL return|redis.pcall('MGET',KEYS[1],'a') 1 k",
                "undeclared key: MGET a",
            ),
            ("EVAL return|redis.call('DEL',KEYS[1],KEYS[2]) 2 k k2", "1"),
            ("EVAL return|redis.sha1hex('') 0", "da39a3ee"),
            (
                "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0",
                "NOSCRIPT",
            ),
        ];
        assert_replies(Rule::strict_scripts(), kind, &cases);
    }
}

#[test]
fn evalsha_works_after_eval_until_the_scripts_are_flushed() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, Rule::strict_scripts());
    let mut client = RespConnection::tcp(service.addr()).expect("accepts");
    let text = "return redis.call('GET', KEYS[1])";
    let digest = server
        .command(&["SCRIPT", "LOAD", text])
        .text()
        .expect("a digest");
    let call = ["EVALSHA", &digest, "1", "k"];
    let is_unknown = |reply: Reply| reply.error().is_some_and(|it| it.starts_with("NOSCRIPT"));
    assert!(is_unknown(client.command(&call).expect("an answer")));
    client
        .command(&["EVAL", text, "1", "k"])
        .expect("an answer");
    assert!(client.command(&call).expect("an answer").is_nil());
    server.command(&["SCRIPT", "FLUSH"]);
    assert!(is_unknown(client.command(&call).expect("an answer")));
}

#[test]
#[ignore = "long: needs another server version"]
fn preset_rules_return_the_documented_replies() {
    let one = "EVAL return|1 1 k";
    assert_replies(
        Rule::serverless(),
        ServerKind::Valkey,
        &[
            (one, "1"),
            ("EVALSHA 00 0", "without any input keys"),
            ("client info", "ERR unknown subcommand"),
            ("WAIT 0 0", "ERR unknown command"),
        ],
    );
    assert_replies(
        Rule::hidden_shards(),
        ServerKind::Valkey,
        &[
            ("EVAL return|1 2 a b", "CROSSSLOT"),
            ("EVAL return|1 2 a{t} {t}b", "1"),
            ("MSETEX 2 a 1 b 2", "CROSSSLOT"),
            ("MSETEX 1 a 1 EX 9", "1"),
            ("CLUSTER SLOTS", "cluster support disabled"),
        ],
    );
    assert_replies(
        Rule::reported_version("redis", "255.255.255").and(Rule::without_run_id()),
        ServerKind::Redis62,
        &[
            ("HELLO 2", "server redis version 255.255.255 proto 2"),
            ("HELLO 3", "server redis version 255.255.255 proto 3"),
            ("INFO server", "redis_version:255.255.255\r\n"),
        ],
    );
    assert_replies(
        Rule::resp2_rules_when_subscribed(),
        ServerKind::Redis82,
        &[
            ("GET k", "nothing"),
            ("SUBSCRIBE a", "subscribe"),
            ("GET k", "ERR Can't execute 'get'"),
            ("UNSUBSCRIBE a", "unsubscribe"),
            ("GET k", "nothing"),
        ],
    );
    let limited = [
        ("PING", "PONG"),
        ("PING", "PONG"),
        ("PING", "ERR max requests"),
    ];
    assert_replies(Rule::plan_limit(2), ServerKind::Valkey, &limited);
}

#[test]
fn without_info_removes_the_listed_fields() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, Rule::without_info(&["run_id", "redis_mode"]));
    let mut client = RespConnection::tcp(service.addr()).expect("accepts");
    let text = run(&mut client, "INFO server").text().expect("a text");
    assert!(
        text.contains("tcp_port:") && !text.contains("run_id:"),
        "{text}"
    );
    assert!(!text.contains("redis_mode:"), "{text}");
}

#[test]
fn connection_limit_rejects_clients_until_a_connection_closes() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, Rule::connection_limit(1));
    let connect = || RespConnection::tcp(service.addr()).expect("accepts");
    let mut first = connect();
    assert_eq!(run(&mut first, "PING"), Reply::Simple("PONG".into()));
    let mut second = connect();
    assert_eq!(
        run(&mut second, "PING").error(),
        Some("ERR max number of clients reached")
    );
    assert_eq!(
        second.read().expect_err("ended").kind(),
        ErrorKind::UnexpectedEof
    );
    drop(first);
    eventually(Duration::from_secs(5), "a connection is accepted", || {
        run(&mut connect(), "PING").error().is_none()
    });
}
