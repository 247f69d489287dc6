//! Several nodes in one text, as environment variables, files and settings have them.

use crate::config::NodeAddress;
use crate::error::{Error, Result};

/// The most nodes of one client.
pub const NODES_MAX: usize = 31;

/// How deep quotation marks and brackets may stand in each other.
const DEPTH_MAX: usize = 4;

/// The URLs of the nodes in `text`, each by itself: what an environment variable or a file says.
///
/// URLs may stand between commas, semicolons, blanks or line breaks, in quotation marks, or in a list as JSON and
/// YAML write it. Lines that begin with `#` are left out, as is what follows a blank and a `#`. The hosts
/// of a sentinel's or a cluster's URL stay together. A text without any URL gives an empty list.
///
/// What is wrong with one URL is said by [`Client::connect`](crate::Client::connect), with its place in the list. An
/// empty entry, as in `a,,b`, is kept for that reason: it may be a variable without a value, and a client with
/// fewer nodes than the others is not what was meant.
///
/// ```
/// let nodes = quorlock::split_nodes("redis://a:6379, redis://b:6379\nredis://c:6379")?;
/// assert_eq!(nodes, ["redis://a:6379", "redis://b:6379", "redis://c:6379"]);
/// # Ok::<(), quorlock::Error>(())
/// ```
///
/// # Errors
/// `Config` where a quotation mark or a bracket has no second one, or a list holds something else than text.
pub fn split_nodes(text: &str) -> Result<Vec<String>> {
    split("nodes", text)
}

/// Checks the list of node URLs: how many, each one, none twice. An entry may itself hold several.
pub fn parse_nodes<S: AsRef<str>>(urls: impl IntoIterator<Item = S>) -> Result<Vec<NodeAddress>> {
    let mut nodes: Vec<(String, NodeAddress)> = Vec::new();
    for (index, entry) in urls.into_iter().enumerate() {
        let field = format!("nodes[{index}]");
        let mut urls = split(&field, entry.as_ref())?;
        if urls.is_empty() {
            urls.push(String::new());
        }
        for (place, url) in urls.iter().enumerate() {
            if nodes.len() == NODES_MAX {
                return Err(too_many());
            }
            let node = NodeAddress::parse(&field, url).map_err(|error| match urls.len() {
                1 => error,
                _ => Error::config(
                    &field,
                    format!("URL {} in it {}", place + 1, error.message()),
                ),
            })?;
            let mut others = nodes.iter();
            if let Some((twin, _)) = others.find(|(_, other)| other.target.overlaps(&node.target)) {
                let message = format!(
                    "is the same server as another entry: a node listed twice would vote twice ({twin})"
                );
                return Err(Error::config(field, message));
            }
            nodes.push((field.clone(), node));
        }
    }
    if nodes.is_empty() {
        return Err(Error::config("nodes", "at least one node is needed"));
    }
    Ok(nodes.into_iter().map(|(_, node)| node).collect())
}

fn too_many() -> Error {
    let message = format!("at most {NODES_MAX} nodes are supported");
    Error::config("nodes", message)
}

/// True for what may stand around a URL without being a part of it: also marks that cannot be seen, such as the
/// one that editors put at the beginning of a file.
pub(crate) fn is_padding(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '\u{feff}' | '\u{200b}'..='\u{200d}' | '\u{2060}')
}

/// True for what may stand between two URLs, or two hosts of one.
pub(super) fn is_separator(letter: char) -> bool {
    is_padding(letter) || matches!(letter, ',' | ';' | '|')
}

fn split(field: &str, text: &str) -> Result<Vec<String>> {
    let mut urls = Vec::new();
    Splitter { field }.list(&without_comments(text), 0, &mut urls)?;
    Ok(urls)
}

/// The text without comments and without the dash that begins an entry of a list in YAML.
fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let begins_comment = |(at, _): &(usize, &str)| {
            let mut words = line[*at..].split(is_padding);
            // A password with a blank in it may go on so.
            line[..*at].chars().next_back().is_none_or(is_padding)
                && words.next().is_some_and(|word| !word.contains('@'))
        };
        let end = line.match_indices('#').find(begins_comment);
        let line = line[..end.map_or(line.len(), |(at, _)| at)].trim_matches(is_padding);
        line.strip_prefix("- ").unwrap_or(line)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Finds the URLs in a text for one field.
struct Splitter<'a> {
    field: &'a str,
}

impl Splitter<'_> {
    fn list(&self, text: &str, depth: usize, urls: &mut Vec<String>) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(self.wrong("has too many quotation marks or brackets around it"));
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
            let inner = inner.ok_or_else(|| self.wrong("begins with [ and does not end with ]"))?;
            return self.list(inner, depth + 1, urls);
        }
        while !rest.is_empty() {
            if urls.len() > NODES_MAX {
                return Err(too_many());
            }
            let after = match second_mark(rest) {
                Some(second) => {
                    let Some((inner, after)) = quoted(rest, second) else {
                        return Err(self.wrong("begins with a quotation mark that has no second"));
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
            // One comma or semicolon stands between two entries; with a second one there is an empty entry.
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

    fn wrong(&self, why: &'static str) -> Error {
        Error::config(self.field, why)
    }
}

/// The mark that ends what `text` begins with, where that is a quotation mark.
fn second_mark(text: &str) -> Option<&'static [char]> {
    match text.chars().next()? {
        '"' => Some(&['"']),
        '\'' => Some(&['\'']),
        '`' => Some(&['`']),
        '“' | '”' | '„' => Some(&['“', '”']),
        '‘' | '’' | '‚' => Some(&['‘', '’']),
        _ => None,
    }
}

/// What stands in the quotation marks that `text` begins with, and what follows them. A mark within a URL, such as
/// one in a password, ends nothing.
fn quoted<'a>(text: &'a str, second: &[char]) -> Option<(&'a str, &'a str)> {
    let first = text.chars().next()?.len_utf8();
    let inner = &text[first..];
    inner.match_indices(second).find_map(|(at, mark)| {
        let after = &inner[at + mark.len()..];
        let ends = after.chars().next().is_none_or(is_separator);
        ends.then_some((&inner[..at], after))
    })
}

/// Where the URL ends that `text` begins with: a password may hold what else stands between URLs, so one ends
/// where the next begins. Only behind the host of a single server nothing of the kind can follow.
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
    let cut = url[host..].find(|letter| letter == '?' || is_separator(letter));
    match cut {
        Some(cut) if !url[host + cut..].starts_with('?') => host + cut,
        _ => end,
    }
}

fn begins_url(text: &str) -> bool {
    let is_scheme = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    let rest = text.trim_start_matches(is_scheme);
    rest.len() < text.len() && rest.starts_with("://")
}

/// Where each of the `wanted` nodes stands in the `present` list, from which they may differ by `most` nodes: `None` for
/// one that is added.
///
/// A majority of one list and one of the other share a node then. With two nodes between them they need not, and a lock
/// could have two holders.
///
/// # Errors
/// `Config`, naming what would be added and removed, and what may come first.
pub fn map_node_change(
    present: &[NodeAddress],
    wanted: &[NodeAddress],
    most: usize,
) -> Result<Vec<Option<usize>>> {
    let place = |node: &NodeAddress| {
        let mut present = present.iter();
        present.position(|one| one.target.overlaps(&node.target))
    };
    let places: Vec<Option<usize>> = wanted.iter().map(place).collect();
    for (index, (node, place)) in wanted.iter().zip(&places).enumerate() {
        if place.is_some_and(|place| present[place] != *node) {
            let message = "is in use already, with another login or other options in its URL: a running client keeps \
                           those that it began with. Logins that change come from a file or a function";
            return Err(Error::config(format!("nodes[{index}]"), message));
        }
    }
    let is_left = |index: &usize| !places.contains(&Some(*index));
    let removed: Vec<&NodeAddress> = (0..present.len())
        .filter(is_left)
        .map(|index| &present[index])
        .collect();
    let new = wanted
        .iter()
        .zip(&places)
        .filter(|(_, place)| place.is_none());
    let added: Vec<&NodeAddress> = new.map(|(node, _)| node).collect();
    if added.len() + removed.len() <= most {
        return Ok(places);
    }
    let names = |nodes: &[&NodeAddress]| {
        let names: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
        names.join(" and ")
    };
    let (what, first) = match (&added[..], &removed[..]) {
        ([], [first, ..]) => (
            format!("removes {}", names(&removed)),
            format!("remove {first} alone"),
        ),
        ([first, ..], []) => (
            format!("adds {}", names(&added)),
            format!("add {first} alone"),
        ),
        ([first, ..], _) => (
            format!("adds {} and removes {}", names(&added), names(&removed)),
            format!("add {first} and remove nothing"),
        ),
        // Nothing differs, which was seen above.
        ([], []) => return Ok(places),
    };
    let message = format!(
        "{what}: with more than one node changed at a time, a lock could have two holders. First {first}, and go on once \
         every process has done so"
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
                "another login",
            ),
            (
                "redis://:secret@a redis://b/1 redis://c",
                "nodes[1]",
                "other options",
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
