//! Generates the Python, TypeScript and C declarations of the reports from the engine's `report!` declarations.
//!
//! Each language has a table with the facts that a report does not define, such as type names and field order. Fields
//! that a table does not mention are appended, so a new field needs no change here. A new report type needs a row.

mod c;
mod python;
mod typescript;

use std::path::Path;

use quorlock::report_schema::{Field, Kind, Schema};

use crate::Generated;
use crate::text::wrap;

/// Returns the files that declare reports, with their up-to-date content.
pub(crate) fn files(root: &Path) -> Result<Vec<Generated>, String> {
    Ok(vec![
        replace_section(
            root,
            "bindings-python/python/quorlock/reports.py",
            &python::classes(),
        )?,
        replace_section(
            root,
            "bindings-node/ts/reports.ts",
            &typescript::interfaces(),
        )?,
        Generated {
            path: "bindings-c/src/report_structs.rs",
            content: c::structs(),
        },
        Generated {
            path: "bindings-c/header/report_macros.h",
            content: c::macros(),
        },
    ])
}

/// The comment after which a hand-written file is generated.
const SECTION_START: &str =
    "`make api` generates the rest of this file from core/src/report. Do not edit it.\n";

/// Returns the file at `path` with everything after [`SECTION_START`] replaced by `section`.
fn replace_section(root: &Path, path: &'static str, section: &str) -> Result<Generated, String> {
    let current =
        std::fs::read_to_string(root.join(path)).map_err(|error| format!("{path}: {error}"))?;
    let (hand_written, _) = current
        .split_once(SECTION_START)
        .ok_or_else(|| format!("{path}: this comment is missing: {SECTION_START}"))?;
    Ok(Generated {
        path,
        content: format!("{hand_written}{SECTION_START}{section}"),
    })
}

/// A doc comment as unwrapped paragraphs and list items. An empty string separates paragraphs.
struct Docs(Vec<String>);

impl Docs {
    fn parse(lines: &[&str]) -> Self {
        let mut blocks: Vec<String> = Vec::new();
        for line in lines.iter().map(|line| line.trim()) {
            match blocks.last_mut() {
                Some(block) if !block.is_empty() && !line.is_empty() && !line.starts_with("- ") => {
                    block.push(' ');
                    block.push_str(line);
                }
                _ => blocks.push(line.to_owned()),
            }
        }
        Docs(blocks)
    }

    /// Returns the first paragraph of a report's comment. The other paragraphs are for Rust only.
    fn of_report(schema: &Schema) -> Self {
        let mut docs = Docs::parse(schema.docs);
        docs.0.truncate(1);
        docs
    }

    /// Returns a field's comment. If the field is a duration, its first sentence also states the `unit`.
    fn of_field(field: &Field, unit: &str) -> Self {
        let mut docs = Docs::parse(field.docs);
        if let (Kind::Duration, Some(first)) = (field.kind, docs.0.first_mut()) {
            let sentence_end = first.find(". ").unwrap_or(first.len() - 1);
            first.insert_str(sentence_end, &format!(", in {unit}"));
        }
        docs
    }

    fn replace(self, from: &str, to: &str) -> Self {
        Docs(self.0.iter().map(|block| block.replace(from, to)).collect())
    }

    /// Replaces each mention of a field of `schema` with the name that `rename` returns for it.
    fn rename_fields(self, schema: &Schema, rename: impl Fn(&Field) -> String) -> Self {
        schema.fields.iter().fold(self, |docs, field| {
            docs.replace(
                &format!("`{}`", field.name),
                &format!("`{}`", rename(field)),
            )
        })
    }

    fn with_paragraph(mut self, paragraph: String) -> Self {
        self.0.extend([String::new(), paragraph]);
        self
    }

    /// Lists the values of an enum, for a language whose type for it is a plain string.
    fn with_values(self, values: &[&str]) -> Self {
        self.with_paragraph(format!("Possible values: `{}`.", values.join("`, `")))
    }

    /// Returns the comment as lines of at most `width` columns.
    fn wrap(&self, width: usize) -> Vec<String> {
        let mut lines = Vec::new();
        for block in &self.0 {
            let wrapped = match block.strip_prefix("- ") {
                Some(item) => wrap(item, "  ", width).replacen("  ", "- ", 1),
                None if block.is_empty() => "\n".to_owned(),
                None => wrap(block, "", width),
            };
            lines.extend(wrapped.lines().map(str::to_owned));
        }
        lines
    }
}

/// Returns the lines with `prefix` before each and a newline after each, without trailing whitespace.
fn prefixed(prefix: &str, lines: &[String]) -> String {
    let lines = lines.iter().map(|line| format!("{prefix}{line}"));
    lines
        .map(|line| line.trim_end().to_owned() + "\n")
        .collect()
}
