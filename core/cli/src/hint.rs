//! Suggests what to check if a command finds nothing. The hints need no request to the nodes.

/// Returns the hint for a `name` that the nodes do not know.
pub(crate) fn unknown_name(name: &str, key_prefix: &str) -> String {
    if name.contains('*') || name.ends_with(':') {
        return "NAME is not a pattern or a prefix. For many names, use `quorlock ls PREFIX` or \
                `quorlock forget --prefix PREFIX`"
            .to_owned();
    }
    key_prefix_used(key_prefix)
}

/// Returns the hint that names the key prefix of this run.
pub(crate) fn key_prefix_used(key_prefix: &str) -> String {
    let used = match key_prefix {
        "" => "no --key-prefix was set".to_owned(),
        _ => format!("--key-prefix was {key_prefix:?}"),
    };
    format!("{used}. It must match your application's key prefix, which is not part of a name")
}
