//! Generates `tests/vectors/options.json`, with which each language's tests check defaults and bounds.

use quorlock::option_schema::{
    ACQUIRE_OPTIONS, CLIENT_OPTIONS, Calls, Constant, Language, NODES_MAX, OptionKind, OptionSpec,
};

const ABOUT: &str = "Every option of a client, of acquire, try_acquire and adopt, and of detach. `least` and `most` \
                     may name another option; null is no bound.";

/// Returns the content of `options.json`.
pub(super) fn json() -> String {
    let null = || "null".to_owned();
    let mut rows = Vec::new();
    for row in CLIENT_OPTIONS {
        let computed = row.computed_default.map(|formula| format!("{formula:?}"));
        let default = computed.unwrap_or_else(|| value(row.default, ""));
        rows.push(option_row("client", row, row.field, default, "ttl_ms"));
        // The file also lists three arguments that are not in the table: `credentials`, `nodes` and a ticket's TTL.
        if row.name == "password_file" {
            let name = "credentials";
            rows.push(json_row(
                ["client", name, name, "function"],
                [null(), null(), null()],
            ));
        }
    }
    let nodes = [null(), "1".to_owned(), NODES_MAX.to_string()];
    rows.push(json_row(["client", "nodes", "nodes", "count"], nodes));
    for row in ACQUIRE_OPTIONS.iter().filter(|row| row.calls == Calls::All) {
        let default = row
            .default
            .map_or_else(|| "\"client\"".to_owned(), |_| value(row.default, ""));
        rows.push(option_row(
            "acquire",
            row,
            row.field,
            default,
            "acquire.ttl_ms",
        ));
    }
    let ttl = OptionSpec::find(ACQUIRE_OPTIONS, "ttl").expect("`ttl` is an option");
    rows.push(option_row(
        "detach",
        ttl,
        "detach.ttl_ms",
        "\"acquire.ttl_ms\"".to_owned(),
        "",
    ));
    format!(
        "{{\n\"about\": {ABOUT:?},\n\"rows\": [\n{}\n]\n}}\n",
        rows.join(",\n")
    )
}

/// `ttl` is the name by which a bound refers to the TTL.
fn option_row(scope: &str, row: &OptionSpec, field: &str, default: String, ttl: &str) -> String {
    let unit = match row.kind {
        OptionKind::Duration => "ms",
        OptionKind::Count => "count",
        OptionKind::Flag => "bool",
        OptionKind::Text if row.max.is_some() => "bytes",
        OptionKind::Text => "text",
        OptionKind::Pem => "pem",
        OptionKind::Choice(_) => "word",
        OptionKind::Path => "path",
    };
    let values = [default, value(row.min, ttl), value(row.max, ttl)];
    json_row([scope, &row.name_in(Language::C), field, unit], values)
}

fn json_row([scope, name, field, unit]: [&str; 4], [default, least, most]: [String; 3]) -> String {
    format!(
        "{{\"scope\":{scope:?},\"name\":{name:?},\"field\":{field:?},\"unit\":{unit:?},\
         \"default\":{default},\"least\":{least},\"most\":{most}}}"
    )
}

fn value(constant: Option<Constant>, ttl: &str) -> String {
    match constant {
        None => "null".to_owned(),
        Some(Constant::Duration(duration)) => duration.as_millis().to_string(),
        Some(Constant::Count(number) | Constant::Bytes(number)) => number.to_string(),
        Some(Constant::Flag(flag)) => flag.to_string(),
        Some(Constant::Text(text)) => format!("{text:?}"),
        Some(Constant::Ttl) => format!("{ttl:?}"),
    }
}
