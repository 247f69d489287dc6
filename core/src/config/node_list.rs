//! Parses and validates the list of nodes, and checks changes to the list of a running client.
//!
//! Node lists usually come from an environment variable or a file, in many formats. [`split_nodes`] splits such a
//! string into URLs without validating them. It never drops an empty entry: a client that silently had fewer nodes than
//! its peers would count majorities differently.

use crate::config::NodeAddress;
use crate::error::{Error, Result, excerpt};

/// Maximum number of nodes of one client.
pub const NODES_MAX: usize = 31;

/// Maximum nesting depth of quotes and brackets.
const DEPTH_MAX: usize = 4;

/// Splits a string from an environment variable or a file into node URLs.
///
/// URLs can be separated by commas, semicolons or whitespace. They can be quoted, or form a JSON or YAML list. A `#` at
/// the start of a line or after whitespace starts a comment. A Sentinel or cluster URL that lists several hosts is
/// returned as one URL. A string without any URL returns an empty list.
///
/// This function does not validate the URLs. [`Client::connect`](crate::Client::connect) does, and reports the position
/// of an invalid one. An empty entry, as in `a,,b`, usually comes from an unset variable, so it is kept and `connect`
/// reports it as invalid.
///
/// ```
/// let nodes = quorlock::split_nodes("redis://a:6379, redis://b:6379\nredis://c:6379")?;
/// assert_eq!(nodes, ["redis://a:6379", "redis://b:6379", "redis://c:6379"]);
/// # Ok::<(), quorlock::Error>(())
/// ```
///
/// # Errors
/// Returns `Config` if a quote or bracket is not closed or is nested too deeply, or if there are far too many URLs.
pub fn split_nodes(text: &str) -> Result<Vec<String>> {
    split("nodes", text)
}

/// Parses node URLs, and checks that there are 1 to 31 nodes and no duplicates. An entry can contain several URLs.
pub fn parse_nodes<S: AsRef<str>>(urls: impl IntoIterator<Item = S>) -> Result<Vec<NodeAddress>> {
    let mut nodes: Vec<(String, NodeAddress)> = Vec::new();
    for (index, entry) in urls.into_iter().enumerate() {
        let field = format!("nodes[{index}]");
        let mut urls = split(&field, entry.as_ref())?;
        if urls.is_empty() {
            urls.push(String::new());
        }
        for (position, url) in urls.iter().enumerate() {
            if nodes.len() == NODES_MAX {
                return Err(too_many());
            }
            let node = NodeAddress::parse(&field, url).map_err(|error| match urls.len() {
                1 => error,
                _ => Error::config(
                    &field,
                    format!("URL {} of this entry {}", position + 1, error.message()),
                ),
            })?;
            let mut others = nodes.iter();
            if let Some((duplicate, _)) =
                others.find(|(_, other)| other.target.overlaps(&node.target))
            {
                let message = format!(
                    "is the same server as {duplicate}. Remove one entry, because the server would vote twice"
                );
                return Err(Error::config(field, message));
            }
            nodes.push((field.clone(), node));
        }
    }
    if nodes.is_empty() {
        return Err(Error::config("nodes", "at least one node is required"));
    }
    Ok(nodes.into_iter().map(|(_, node)| node).collect())
}

fn too_many() -> Error {
    let message = format!("at most {NODES_MAX} nodes are supported");
    Error::config("nodes", message)
}

/// Returns whether a character is whitespace or invisible, like the byte-order mark that editors add to a file.
pub(crate) fn is_padding(character: char) -> bool {
    character.is_whitespace()
        || matches!(character, '\u{feff}' | '\u{200b}'..='\u{200d}' | '\u{2060}')
}

/// Returns whether a character can separate two URLs, or two hosts of one URL.
pub(super) fn is_separator(character: char) -> bool {
    is_padding(character) || matches!(character, ',' | ';' | '|')
}

fn split(field: &str, text: &str) -> Result<Vec<String>> {
    let mut urls = Vec::new();
    Splitter { field }.list(&without_comments(text), 0, &mut urls)?;
    Ok(urls)
}

/// Removes comments, and the dashes that start the entries of a YAML list.
fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let begins_comment = |(at, _): &(usize, &str)| {
            let mut words = line[*at..].split(is_padding);
            // A `#` in a word with an `@` is part of a password that contains a space.
            line[..*at].chars().next_back().is_none_or(is_padding)
                && words.next().is_some_and(|word| !word.contains('@'))
        };
        let end = line.match_indices('#').find(begins_comment);
        let line = line[..end.map_or(line.len(), |(at, _)| at)].trim_matches(is_padding);
        line.strip_prefix("- ").unwrap_or(line)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Splits a string into URLs. `field` is the error field.
struct Splitter<'a> {
    field: &'a str,
}

impl Splitter<'_> {
    fn list(&self, text: &str, depth: usize, urls: &mut Vec<String>) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(self.syntax_error("has too many nested quotes or brackets"));
        }
        let mut rest = text.trim_matches(is_padding);
        if let Some(inner) = rest.strip_prefix('[') {
            if let Ok(entries) = serde_json::from_str::<Vec<String>>(rest) {
                return entries.iter().try_for_each(|entry| {
                    let before = urls.len();
                    self.list(entry, depth + 1, urls)?;
                    if urls.len() == before {
                        urls.push(String::new());
                    }
                    Ok(())
                });
            }
            let inner = inner.strip_suffix(']');
            let inner =
                inner.ok_or_else(|| self.syntax_error("starts with [ but does not end with ]"))?;
            return self.list(inner, depth + 1, urls);
        }
        while !rest.is_empty() {
            if urls.len() > NODES_MAX {
                return Err(too_many());
            }
            let after = match closing_quotes(rest) {
                Some(closing) => {
                    let Some((inner, after)) = quoted(rest, closing) else {
                        return Err(self.syntax_error("has a quote that is not closed"));
                    };
                    let before = urls.len();
                    self.list(inner, depth + 1, urls)?;
                    if urls.len() == before {
                        urls.push(String::new());
                    }
                    after
                }
                None => {
                    let (url, after) = rest.split_at(end_of_url(rest));
                    urls.push(url.trim_matches(is_padding).to_owned());
                    after
                }
            };
            // Consume one separator only, so that two in a row produce an empty entry.
            let after = after.trim_start_matches(is_padding);
            rest = match after.strip_prefix([',', ';', '|']) {
                Some(next) => next.trim_start_matches(is_padding),
                None => after,
            };
            if rest.is_empty() && !after.is_empty() {
                urls.push(String::new());
            }
        }
        Ok(())
    }

    fn syntax_error(&self, why: &'static str) -> Error {
        Error::config(self.field, why)
    }
}

/// Returns the possible closing quotes, if `text` starts with a quote.
fn closing_quotes(text: &str) -> Option<&'static [char]> {
    match text.chars().next()? {
        '"' => Some(&['"']),
        '\'' => Some(&['\'']),
        '`' => Some(&['`']),
        '“' | '”' | '„' => Some(&['“', '”']),
        '‘' | '’' | '‚' => Some(&['‘', '’']),
        _ => None,
    }
}

/// Returns the quoted string at the start of `text`, and the rest. A closing quote counts only before a separator or
/// the end, so a password can contain quotes.
fn quoted<'a>(text: &'a str, closing: &[char]) -> Option<(&'a str, &'a str)> {
    let first = text.chars().next()?.len_utf8();
    let inner = &text[first..];
    inner.match_indices(closing).find_map(|(at, mark)| {
        let after = &inner[at + mark.len()..];
        let ends = after.chars().next().is_none_or(is_separator);
        ends.then_some((&inner[..at], after))
    })
}

/// Returns the length of the URL at the start of `text`.
///
/// Passwords and host lists can contain separators, so a URL normally extends to the start of the next URL. The
/// exception is a URL of a single server without a query, which ends at the first separator after its credentials.
fn end_of_url(text: &str) -> usize {
    let mut end = text.len();
    let mut at = 0;
    while let Some(gap) = text[at..].find(is_separator) {
        let next = text[at + gap..].trim_start_matches(is_separator);
        let url = next.trim_start_matches(['"', '\'', '`', '“', '”', '„', '‘', '’', '‚']);
        if begins_url(url) {
            end = at + gap;
            break;
        }
        at = text.len() - next.len();
    }
    let url = &text[..end];
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if scheme.contains('+')
        || ["unix", "memory"]
            .iter()
            .any(|other| scheme.eq_ignore_ascii_case(other))
    {
        return end;
    }
    let host = rest.rfind('@').map_or(0, |at| at + 1);
    let host = url.len() - rest.len() + host;
    let cut = url[host..].find(|character| character == '?' || is_separator(character));
    match cut {
        Some(cut) if !url[host + cut..].starts_with('?') => host + cut,
        _ => end,
    }
}

fn begins_url(text: &str) -> bool {
    let is_scheme =
        |character: char| character.is_ascii_alphanumeric() || "+-.".contains(character);
    let rest = text.trim_start_matches(is_scheme);
    rest.len() < text.len() && rest.starts_with("://")
}

/// Validates a change of the node list. Returns the index in `present` of each `wanted` node, or `None` if it is new.
///
/// The lists can differ by at most `max_changes` nodes. If they differ by one, every majority of one list shares a node
/// with every majority of the other. If they differ by two, that is no longer true, and a lock could have two holders.
///
/// # Errors
/// Returns `Config` with the nodes that would be added and removed, and a change that is safe to make first.
pub fn map_node_change(
    present: &[NodeAddress],
    wanted: &[NodeAddress],
    max_changes: usize,
) -> Result<Vec<Option<usize>>> {
    let old_index = |node: &NodeAddress| {
        let mut present = present.iter();
        present.position(|one| one.target.overlaps(&node.target))
    };
    let indexes: Vec<Option<usize>> = wanted.iter().map(old_index).collect();
    for (index, (node, old_index)) in wanted.iter().zip(&indexes).enumerate() {
        if old_index.is_some_and(|old_index| present[old_index] != *node) {
            let message = "is already in use with different credentials or URL options. A running client cannot \
                           change these settings. To rotate a password, use password_file or `credentials`";
            return Err(Error::config(format!("nodes[{index}]"), message));
        }
    }
    let is_removed = |index: &usize| !indexes.contains(&Some(*index));
    let removed: Vec<&NodeAddress> = (0..present.len())
        .filter(is_removed)
        .map(|index| &present[index])
        .collect();
    let new = wanted
        .iter()
        .zip(&indexes)
        .filter(|(_, old_index)| old_index.is_none());
    let added: Vec<&NodeAddress> = new.map(|(node, _)| node).collect();
    if added.len() + removed.len() <= max_changes {
        return Ok(indexes);
    }
    let name = |node: &&NodeAddress| excerpt(&node.to_string()).into_owned();
    let names = |nodes: &[&NodeAddress]| {
        let names: Vec<String> = nodes.iter().map(name).collect();
        names.join(" and ")
    };
    let (what, first) = match (&added[..], &removed[..]) {
        ([], [first, ..]) => (
            format!("removes {}", names(&removed)),
            format!("remove {} alone", name(first)),
        ),
        ([first, ..], []) => (
            format!("adds {}", names(&added)),
            format!("add {} alone", name(first)),
        ),
        ([first, ..], _) => (
            format!("adds {} and removes {}", names(&added), names(&removed)),
            format!("add {} and remove nothing", name(first)),
        ),
        // Identical lists were accepted above.
        ([], []) => return Ok(indexes),
    };
    let message = format!(
        "the new node list {what}. Changing more than one node at a time could let two clients hold the same lock. \
         First {first}, and continue when every process has made that change"
    );
    Err(Error::config("nodes", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn node_lists_are_checked_as_a_whole() {
        let none: [&str; 0] = [];
        assert_eq!(parse_nodes(none).expect_err("none").field(), Some("nodes"));
        let twice =
            parse_nodes(["redis://a", "redis://b", "redis://u:p@a:6379/0"]).expect_err("twice");
        assert_eq!(
            (twice.kind(), twice.field()),
            (ErrorKind::Config, Some("nodes[2]"))
        );
        let many: Vec<String> = (1..=32).map(|port| format!("redis://h:{port}")).collect();
        assert!(parse_nodes(&many[..31]).is_ok());
        assert_eq!(parse_nodes(&many).expect_err("32").field(), Some("nodes"));
        assert_eq!(
            parse_nodes([many.join(";")]).expect_err("32").field(),
            Some("nodes")
        );
    }

    #[test]
    fn an_entry_may_be_a_list_of_its_own() {
        let nodes = parse_nodes(["redis://a redis://b", "\u{feff}\"redis://c\"\n"]).expect("three");
        let shown: Vec<String> = nodes.iter().map(NodeAddress::to_string).collect();
        assert_eq!(
            shown,
            ["redis://a:6379", "redis://b:6379", "redis://c:6379"]
        );
        for (entries, field) in [
            (["redis://a", "redis://b,http://c"], "nodes[1]"),
            (["redis://a,redis://b", "redis://b"], "nodes[1]"),
            (["redis://a", " "], "nodes[1]"),
            (["'redis://a", "redis://b"], "nodes[0]"),
        ] {
            let error = parse_nodes(entries).expect_err("wrong");
            assert_eq!(error.field(), Some(field), "{entries:?}: {error}");
        }
    }

    #[test]
    fn however_nodes_are_written_they_are_the_same() {
        let cases = [
            "redis://:p@a,rediss://b:1/2,redis+sentinel://c,d:1/m",
            " redis://:p@a ,\trediss://b:1/2 , redis+sentinel://c,d:1/m\r\n",
            "redis://:p@a;rediss://b:1/2;redis+sentinel://c,d:1/m",
            "redis://:p@a rediss://b:1/2 redis+sentinel://c,d:1/m",
            "redis://:p@a|rediss://b:1/2|redis+sentinel://c,d:1/m",
            "\u{feff}redis://:p@a\r\nrediss://b:1/2\r\n\r\nredis+sentinel://c,d:1/m\r\n",
            "redis://:p@a,\nrediss://b:1/2,\nredis+sentinel://c,d:1/m",
            "\"redis://:p@a,rediss://b:1/2,redis+sentinel://c,d:1/m\"",
            "'redis://:p@a','rediss://b:1/2','redis+sentinel://c,d:1/m'",
            "\"redis://:p@a\" 'rediss://b:1/2' redis+sentinel://c,d:1/m",
            "“redis://:p@a”, “rediss://b:1/2”, “redis+sentinel://c,d:1/m”",
            r#"["redis://:p@a", "rediss://b:1/2", "redis+sentinel://c,d:1/m"]"#,
            r#"'["redis:\/\/:p@a","rediss:\/\/b:1\/2","redis+sentinel:\/\/c,d:1\/m"]'"#,
            r#"["redis://:p@a,rediss://b:1/2","redis+sentinel://c,d:1/m"]"#,
            "['redis://:p@a', 'rediss://b:1/2', 'redis+sentinel://c,d:1/m']",
            "[redis://:p@a, rediss://b:1/2, redis+sentinel://c,d:1/m]",
            "- redis://:p@a\n- \"rediss://b:1/2\"\n- redis+sentinel://c,d:1/m\n",
            "# ours\nredis://:p@a # first\n  # redis://x\nrediss://b:1/2\nredis+sentinel://c,d:1/m",
        ];
        for text in cases {
            let expected = ["redis://:p@a", "rediss://b:1/2", "redis+sentinel://c,d:1/m"];
            assert_eq!(split_nodes(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn a_password_may_hold_what_stands_between_urls() {
        for password in ["a,b", "a;b", "a b", "a,;b'c\"", "a #b", "a@b,c", "[a]"] {
            let (one, other) = (
                format!("redis://:{password}@a"),
                format!("redis://:{password}@b/1"),
            );
            for between in [",", ";", " ", "\n", ", "] {
                let text = format!("{one}{between}{other}");
                assert_eq!(split_nodes(&text).expect(&text), [&*one, &*other], "{text}");
            }
        }
    }

    #[test]
    fn what_is_missing_is_not_passed_over() {
        let cases: [(&str, &[&str]); 9] = [
            ("", &[]),
            ("\n# redis://a\n", &[]),
            ("redis://a,,redis://b", &["redis://a", "", "redis://b"]),
            ("redis://a;redis://b;", &["redis://a", "redis://b", ""]),
            (",redis://b", &["", "redis://b"]),
            ("redis://a,\"\"", &["redis://a", ""]),
            (r#"["redis://a",""]"#, &["redis://a", ""]),
            ("redis://:p@a,b:1", &["redis://:p@a", "b:1"]),
            ("a:1,b:1", &["a:1", "b:1"]),
        ];
        for (text, expected) in cases {
            assert_eq!(split_nodes(text).expect(text), expected, "{text}");
        }
        for text in [
            "\"redis://:hunter2@a",
            "[redis://:hunter2@a",
            "[[[[[[redis://a]]]]]]",
        ] {
            let error = split_nodes(text).expect_err(text);
            assert_eq!(
                (error.kind(), error.field()),
                (ErrorKind::Config, Some("nodes"))
            );
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    fn step(present: &str, wanted: &str) -> Result<Vec<Option<usize>>> {
        let list = |text: &str| parse_nodes([text]).expect("valid");
        map_node_change(&list(present), &list(wanted), 1)
    }

    #[test]
    fn one_node_more_or_less_is_a_step() {
        let three = "redis://a redis://b redis://c";
        let cases = [
            (three, vec![Some(0), Some(1), Some(2)]),
            (
                "redis://c redis://a:6379 redis://b",
                vec![Some(2), Some(0), Some(1)],
            ),
            (
                "redis://a redis://d redis://b redis://c",
                vec![Some(0), None, Some(1), Some(2)],
            ),
            ("redis://c redis://a", vec![Some(2), Some(0)]),
        ];
        for (wanted, places) in cases {
            assert_eq!(step(three, wanted).expect(wanted), places);
        }
    }

    #[test]
    fn whatever_else_is_refused_with_the_step_to_take() {
        let three = "redis://:secret@a redis://b redis://c";
        let cases = [
            (
                "redis://:secret@a redis://b redis://d",
                "adds redis://d:6379 and removes redis://c:6379",
                "First add redis://d:6379 and remove nothing",
            ),
            (
                "redis://c",
                "removes redis://a:6379 and redis://b:6379",
                "First remove redis://a:6379 alone",
            ),
            (
                "redis://:secret@a redis://b redis://c redis://d redis://e",
                "adds redis://d:6379 and redis://e:6379",
                "First add redis://d:6379 alone",
            ),
            (
                "redis://:other@a redis://b redis://c",
                "nodes[0]",
                "different credentials",
            ),
            (
                "redis://:secret@a redis://b/1 redis://c",
                "nodes[1]",
                "URL options",
            ),
        ];
        for (wanted, what, first) in cases {
            let error = step(three, wanted).expect_err(wanted).to_string();
            assert!(error.contains(what) && error.contains(first), "{error}");
            assert!(
                !error.contains("secret") && !error.contains("other@"),
                "{error}"
            );
        }
    }
}
