//! Tests the SQL statements that check a fencing token, and the interpretation of database errors. The bindings' tests
//! run these statements on real databases.

use quorlock::blocking::{Client, Guard};
use quorlock::{AcquireOptions, Dialect, ErrorKind, FenceOptions, SnapshotCheck};
use serde_json::json;

use crate::vectors::{rows, text};

fn client(node: &str, prefix: &str) -> Client {
    let builder = Client::builder().key_prefix(prefix);
    let connected = builder.connect([format!("memory://sql-{node}")]);
    connected.expect("valid").into()
}

fn guard(node: &str) -> Guard {
    client(node, "").mutex("a").acquire(()).expect("free")
}

/// Returns the statements of a fence in which no statement fails.
fn statements(guard: &Guard, options: FenceOptions) -> Vec<String> {
    let mut fence = guard.start_fence(options).expect("held");
    std::iter::from_fn(|| fence.next_statement().expect("no failure")).collect()
}

/// Returns the error of a fence for a job, whose first statement that contains `part` fails with `message`.
fn error_after(guard: &Guard, dialect: Dialect, part: &str, message: &str) -> ErrorKind {
    let options = FenceOptions::new(dialect).done("job");
    let mut fence = guard.start_fence(options).expect("held");
    while !fence
        .next_statement()
        .expect("no failure")
        .expect(part)
        .contains(part)
    {}
    fence.report_failure(message);
    loop {
        match fence.next_statement() {
            Ok(statement) => assert!(statement.is_some(), "the fence succeeds after: {message}"),
            Err(error) => return error.kind(),
        }
    }
}

/// Returns the names of the rows that an upsert writes, in order.
fn row_names(statement: &str) -> Vec<&str> {
    statement
        .split("('")
        .skip(1)
        .filter_map(|row| row.get(..32))
        .collect()
}

#[test]
fn tables_and_row_names_match_the_vectors() {
    for row in rows("sql.json", "schemas") {
        let dialect: Dialect = text(&row, "dialect").parse().expect("a dialect");
        assert_eq!(json!(dialect.schema()), row["statements"]);
    }
    for (index, row) in rows("sql.json", "fences").iter().enumerate() {
        let client = client(&index.to_string(), text(row, "prefix"));
        let names: Vec<String> = serde_json::from_value(row["names"].clone()).expect("strings");
        let both_permits = AcquireOptions::new().permits(2);
        let guard = match text(row, "kind") {
            "mutex" => client.mutex(&names[0]).acquire(()),
            "multi" => client.multi(&names).acquire(()),
            "semaphore" => client.semaphore(&names[0], 2).acquire(both_permits),
            _ => client.rwlock(&names[0]).write().acquire(()),
        };
        let statements = statements(&guard.expect("free"), FenceOptions::new(Dialect::Sqlite));
        assert_eq!(json!(row_names(&statements[0])), row["rows"], "{row:?}");
    }
    let guard = guard("done");
    for row in rows("sql.json", "done") {
        let options = FenceOptions::new(Dialect::Sqlite).done(text(&row, "id"));
        assert_eq!(
            row_names(&statements(&guard, options)[1]),
            [text(&row, "row")]
        );
    }
}

#[test]
fn fence_ignores_unrelated_database_errors_even_if_they_quote_the_statement() {
    let guard = guard("quoted");
    for dialect in [Dialect::Postgresql, Dialect::Mysql, Dialect::Sqlite] {
        for statement in statements(&guard, FenceOptions::new(dialect).done("job")) {
            for failure in [
                "deadlock detected",
                "integer out of range",
                "Out of range value for column 'token' at row 1",
                "current transaction is aborted, commands ignored until end of transaction block",
                "database \"app\" does not exist",
            ] {
                let message = format!("{failure} [SQL: {statement}]");
                // The rest of the statement depends on the time.
                let start = statement.split('(').next().expect("a first part");
                let kind = error_after(&guard, dialect, start, &message);
                assert_eq!(kind, ErrorKind::Cancelled, "{message}");
            }
        }
    }
}

#[test]
fn stale_token_is_not_reported_as_done_if_its_error_arrives_late() {
    let guard = guard("rejected");
    let kinds = ["fences", "done"].map(|table| {
        let message =
            format!("invalid input syntax for type bigint: \"quorlock_{table}_rejected_35\"");
        error_after(&guard, Dialect::Postgresql, "quorlock_done", &message)
    });
    assert_eq!(kinds, [ErrorKind::LeaseLost, ErrorKind::AlreadyDone]);
}

#[test]
fn mysql_fence_rejects_an_outdated_snapshot_by_default() {
    let kind = error_after(&guard("snapshot"), Dialect::Mysql, "<=>", "ERROR 1690");
    assert_eq!(kind, ErrorKind::Contended);
    assert!("lenient".parse::<SnapshotCheck>().is_err());
}

#[test]
fn mariadb_check_of_the_snapshot_is_reported_like_the_fence_check() {
    let guard = guard("isolation");
    for message in [
        "(1020, \"Record has changed since last read in table 'quorlock_fences'\")",
        "ERROR 1020 (HY000): registro modificado",
    ] {
        let kind = error_after(&guard, Dialect::Mysql, "INSERT", message);
        assert_eq!(kind, ErrorKind::Contended, "{message}");
    }
    let kind = error_after(
        &guard,
        Dialect::Mysql,
        "INSERT",
        "lost connection to db:1020",
    );
    assert_eq!(kind, ErrorKind::Cancelled);
}

#[test]
fn fence_of_two_locks_names_the_stale_lock() {
    let client = client("two", "");
    let guards = ["key", "ticket"].map(|name| client.mutex(name).acquire(()).expect("free"));
    for (stale, name) in ["key", "ticket"].into_iter().enumerate() {
        let start = |guard: &Guard| guard.start_fence(FenceOptions::new(Dialect::Sqlite));
        let mut fence = start(&guards[1]).expect("held");
        fence.include(&start(&guards[0]).expect("held"));
        for _ in 0..=stale {
            fence.next_statement().expect("no failure");
        }
        fence.report_failure("integer overflow");
        let error = fence.next_statement().expect_err("stale");
        assert_eq!(
            (error.kind(), error.resource()),
            (ErrorKind::LeaseLost, Some(name))
        );
    }
}

#[test]
fn mariadb_is_an_alias_of_mysql() {
    assert_eq!("mariadb".parse::<Dialect>().ok(), Some(Dialect::Mysql));
}

#[test]
fn fence_matches_mysql_1690_as_an_error_code_but_not_as_a_pid_or_port() {
    let guard = guard("codes");
    let kind = |message: &str| error_after(&guard, Dialect::Mysql, "quorlock_done", message);
    for message in [
        "(1690, 'valor fuera de rango')",
        "ERROR 1690 (22003): valor fuera de rango",
        "Raw query failed. Code: `1690`.",
        "valor fuera de rango\n1690",
    ] {
        assert_eq!(kind(message), ErrorKind::AlreadyDone, "{message}");
    }
    for message in [
        "Process 1690 waits for a lock",
        "lost connection to db:1690",
    ] {
        assert_eq!(kind(message), ErrorKind::Cancelled, "{message}");
    }
}
