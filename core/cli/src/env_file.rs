//! Parses the `QUORLOCK_` assignments of a `.env` file.
//!
//! The same file is usually also read by a shell, systemd, Docker or a dotenv library. The parser accepts the syntax
//! that they share and skips other programs' variables. It rejects a `QUORLOCK_` line that it cannot read.

use std::collections::BTreeMap;

use crate::escape;

const PREFIX: &str = "QUORLOCK_";

/// The last assignment to a variable.
#[derive(Debug)]
pub(crate) struct Assignment {
    /// The line number, starting at 1.
    pub(crate) line: usize,
    /// The value without quotation marks and without a trailing comment.
    pub(crate) value: String,
    /// The rest of the line after `=`.
    pub(crate) raw: String,
    /// The quotation mark around the value, if any.
    pub(crate) quote: Option<char>,
}

/// The parts of a file that concern Quorlock.
#[derive(Debug, Default)]
pub(crate) struct EnvFile {
    /// The `QUORLOCK_` variables by name.
    pub(crate) variables: BTreeMap<String, Assignment>,
    /// The number of the first line that has a node's URL outside of an assignment.
    pub(crate) bare_url_line: Option<usize>,
    /// True if the file assigns any variable, including another program's.
    pub(crate) has_assignments: bool,
}

impl Assignment {
    /// Returns true if a shell would expand a variable or run a command in the value.
    pub(crate) fn has_expansion(&self) -> bool {
        let starts_name =
            |character: char| character.is_ascii_alphanumeric() || "_{(".contains(character);
        let mut after_dollars = self.value.split('$').skip(1);
        self.quote != Some('\'')
            && (self.value.contains('`') || after_dollars.any(|rest| rest.starts_with(starts_name)))
    }

    /// Returns true if the value starts with a typographic quotation mark, which no reader treats as a quote.
    pub(crate) fn has_curly_quotes(&self) -> bool {
        self.quote.is_none()
            && self
                .value
                .starts_with(['“', '”', '„', '‘', '’', '‚', '«', '»'])
    }

    /// Returns true if the value contains a `#` that shells keep and some dotenv libraries treat as a comment.
    pub(crate) fn has_unquoted_hash(&self) -> bool {
        self.quote.is_none() && self.value.contains('#')
    }

    /// Returns true if shells and dotenv libraries disagree about the exact characters of the value.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let is_special =
            |character: char| character.is_whitespace() || "\\;\"'".contains(character);
        match self.quote {
            Some('\'') => false,
            Some(_) => self.value.contains('\\'),
            None => self.value.contains(is_special),
        }
    }
}

/// Parses `text`, whose lines end with `\n`. An error message starts with the line number and contains no value.
pub(crate) fn parse(text: &str) -> Result<EnvFile, String> {
    let mut file = EnvFile::default();
    let (mut rest, mut number) = (text, 1);
    while !rest.is_empty() {
        let length = file.add_statement(rest, number)?;
        number += 1 + rest[..length].matches('\n').count();
        rest = rest.get(length + 1..).unwrap_or_default();
    }
    Ok(file)
}

impl EnvFile {
    /// Reads the statement at the start of `text`. Returns its length in bytes, without the final line break.
    fn add_statement(&mut self, text: &str, number: usize) -> Result<usize, String> {
        let line = first_line(text);
        let statement = without_export(line.trim_start_matches(is_blank));
        let unreadable = |name: &str| {
            let name = escape::input(name);
            Err(format!(
                "line {number}: cannot read {name}. Write one NAME=value per line"
            ))
        };
        if statement.starts_with('#') {
            return Ok(line.len());
        }
        let (name, after_name) = statement.split_at(name_length(statement));
        let Some(raw) = after_name.trim_start().strip_prefix('=') else {
            let before_url = without_comment(statement).split_once("://");
            let words = before_url.map_or(without_comment(statement), |(before, _)| before);
            // `export A B` assigns nothing.
            let only_names = words
                .split_whitespace()
                .all(|word| name_length(word) == word.len());
            let assigns_nothing = only_names && before_url.is_none() && name != "unset";
            if let Some(name) = first_quorlock_name(words).filter(|_| !assigns_nothing) {
                return unreadable(name);
            }
            if before_url.is_some_and(|(before, _)| is_node_scheme(before)) {
                self.bare_url_line.get_or_insert(number);
            }
            return Ok(line.len());
        };
        self.has_assignments = true;
        let start = line.len() - raw.trim_start().len();
        let (value, quote, length) = match quoted(&text[start..]) {
            Some((value, quote, length)) => (value, Some(quote), start + length),
            None => (without_comment(raw).trim().to_owned(), None, line.len()),
        };
        // As in `export A=1 QUORLOCK_TTL=5s`, or systemd's `Environment="QUORLOCK_TTL=5s"`.
        if (quote.is_none() || name == "Environment")
            && let Some(name) = value.split_whitespace().find_map(assigned_name)
        {
            return unreadable(name);
        }
        if name.to_ascii_uppercase().starts_with(PREFIX) {
            let assignment = Assignment {
                line: number,
                value,
                raw: raw.to_owned(),
                quote,
            };
            self.variables.insert(name.to_owned(), assignment);
        }
        Ok(length)
    }
}

/// Concatenated files have a byte-order mark in the middle.
fn is_blank(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{200b}')
}

fn first_line(text: &str) -> &str {
    text.split('\n').next().unwrap_or_default()
}

fn without_export(line: &str) -> &str {
    let rest = line.strip_prefix("export");
    let rest = rest.filter(|rest| rest.starts_with(char::is_whitespace));
    rest.map_or(line, str::trim_start)
}

/// A comment starts at a `#` that follows whitespace.
fn without_comment(text: &str) -> &str {
    let mut marks = text.match_indices('#').map(|(at, _)| at);
    let start = marks.find(|at| text[..*at].ends_with(char::is_whitespace));
    &text[..start.unwrap_or(text.len())]
}

fn name_length(text: &str) -> usize {
    let end = text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    end.unwrap_or(text.len())
}

/// Returns the first `QUORLOCK_` name in `text` that is not the end of a longer name.
fn first_quorlock_name(text: &str) -> Option<&str> {
    let mut names =
        text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    names.find(|name| name.starts_with(PREFIX))
}

/// Returns the `QUORLOCK_` variable that `word` assigns, if any.
fn assigned_name(word: &str) -> Option<&str> {
    first_quorlock_name(word).filter(|name| word.contains(&format!("{name}=")))
}

/// Returns true if `text`, which precedes `://` on a line, starts the URL of a node.
fn is_node_scheme(text: &str) -> bool {
    let scheme = text.trim_start_matches(['"', '\'', ',', '-', ' ']);
    ["redis", "valkey", "unix"]
        .iter()
        .any(|known| scheme.starts_with(known))
        && !scheme.contains([' ', ':'])
}

/// Reads the quoted value at the start of `text`, which may span lines. Returns the value, its quotation mark and the
/// length up to the end of its last line. Returns `None` unless only a comment follows the closing mark.
fn quoted(text: &str) -> Option<(String, char, usize)> {
    let mut characters = text.char_indices().peekable();
    let (_, quote) = characters
        .next()
        .filter(|(_, mark)| matches!(mark, '"' | '\''))?;
    let mut value = String::new();
    while let Some((at, character)) = characters.next() {
        if character == quote {
            let after = first_line(&text[at + 1..]);
            let ends = matches!(without_comment(after).trim(), "" | ";");
            return ends.then_some((value, quote, at + 1 + after.len()));
        }
        let is_escape = character == '\\' && quote == '"';
        match characters.next_if(|(_, next)| is_escape && "\"\\$`\n".contains(*next)) {
            Some((_, '\n')) => {}
            Some((_, escaped)) => value.push(escaped),
            None => value.push(character),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_assignment_is_read_in_every_common_syntax() {
        for text in [
            "QUORLOCK_A=app:",
            "QUORLOCK_A=old\nQUORLOCK_A=app:\n#QUORLOCK_A=newer\n",
            "  export\tQUORLOCK_A = app:  # the team's prefix\n",
            "QUORLOCK_A=\"app:\" # \"quoted\"\nexport QUORLOCK_A\n",
            "B=1\n\u{feff}QUORLOCK_A='app:';",
            "QUORLOCK_A=\"ap\\\np:\"",
            "B='unclosed\nQUORLOCK_A='app:'\nC=it's",
            "QUORLOCK_A=app:\nB=\"first\nQUORLOCK_A=inside\nlast\"\nC=$QUORLOCK_A\n",
            "set -a\n[section]\nMY_QUORLOCK_A=1\nQUORLOCK_A=app:\nexport B QUORLOCK_A",
        ] {
            let file = parse(text).expect(text);
            assert_eq!(file.variables.len(), 1, "{text:?}");
            assert_eq!(file.variables["QUORLOCK_A"].value, "app:", "{text:?}");
        }
    }

    #[test]
    fn an_unreadable_quorlock_line_is_an_error() {
        for line in [
            "QUORLOCK_A: secret",
            "QUORLOCK_A+=secret",
            "- QUORLOCK_A=secret",
            "set QUORLOCK_A=secret",
            "$env:QUORLOCK_A = 'secret'",
            "export B=1 QUORLOCK_A=secret",
            "Environment=\"QUORLOCK_A=secret\"",
            "unset QUORLOCK_A",
        ] {
            let error = parse(&format!("B=\"two\nlines\"\n{line}\n")).expect_err(line);
            assert!(
                error.starts_with("line 3: cannot read QUORLOCK_A."),
                "{error}"
            );
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
