//! The names of options in errors: each language and the command spell them in their own way, and
//! an error has to say what its reader typed.

use std::borrow::Cow;
use std::fmt::Write;

use crate::error::Error;

/// The options whose names stand in the middle of a message, as Rust spells them, with the names
/// that [`Error::field`] has for them.
const IN_MESSAGES: [(&str, &str); 18] = [
    ("assume_fresh", "assume_fresh"),
    ("connect_timeout", "connect_timeout_ms"),
    ("credentials", "credentials"),
    ("hold_max", "hold_max_ms"),
    ("key_prefix", "key_prefix"),
    ("node_timeout", "node_timeout_ms"),
    ("password_file", "password_file"),
    ("restart_guard", "restart_guard"),
    ("ticket_retention", "ticket_retention_ms"),
    ("tls_ca_file", "tls_ca_file"),
    ("tls_ca_pem", "tls_ca_pem"),
    ("tls_cert_file", "tls_cert_file"),
    ("tls_cert_pem", "tls_cert_pem"),
    ("tls_key_file", "tls_key_file"),
    ("tls_key_pem", "tls_key_pem"),
    ("tls_verify", "tls_verify"),
    ("user_file", "user_file"),
    ("waiters_max", "waiters_max"),
];

/// The calls that an option may be given to, as they begin its path.
const CALLS: [&str; 6] = [
    "acquire.", "close.", "detach.", "extend.", "once.", "options.",
];

/// Options that have a better name since: callers know them by that, and paths keep the older one, which programs
/// compare.
const RENAMED: [(&str, &str); 4] = [
    ("cohort", "local_handover"),
    ("hold_ms_max", "hold_max_ms"),
    ("owner", "label"),
    ("silence_ms_max", "silence_max_ms"),
];

/// An error in the words of callers who spell options differently. See [`Error::renamed`].
pub struct Renamed<'a, N> {
    error: &'a Error,
    name: N,
}

/// How Rust spells an option: durations have no unit in their name.
pub(super) fn in_rust(option: &str) -> String {
    option.replace("_ms", "")
}

/// The option that a field is about, by its present name and without the call it was given to: `ttl_ms` of
/// `acquire.ttl_ms`.
fn option_of(field: &str) -> &str {
    let given = CALLS.iter().find_map(|call| field.strip_prefix(call));
    let option = given.unwrap_or(field);
    let renamed = RENAMED.iter().find(|(older, _)| *older == option);
    renamed.map_or(option, |(_, name)| name)
}

impl<N: Fn(&str) -> String> Renamed<'_, N> {
    /// The wrong argument as the caller typed it, if one is wrong.
    pub fn argument(&self) -> Option<String> {
        let field = self.error.field()?;
        Some(self.error.called(field, &self.name))
    }

    /// [`Error::message`].
    pub fn message(&self) -> String {
        self.rename(self.error.message())
    }

    /// Everything that the error's `Display` says.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = self.error.compose(
            &mut text,
            &|field| self.error.called(field, &self.name),
            &|part| self.rename(part),
        );
        text
    }

    /// `text` with the options in it renamed. What stands in quotes is the user's own and stays.
    pub fn rename(&self, text: &str) -> String {
        let mut renamed = String::with_capacity(text.len());
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        for (index, part) in text.split('"').enumerate() {
            if index > 0 {
                renamed.push('"');
            }
            if index % 2 == 1 {
                renamed.push_str(part);
                continue;
            }
            let mut rest = part;
            while !rest.is_empty() {
                let word = rest.find(|letter| !is_part(letter)).unwrap_or(rest.len());
                let (word, after) = rest.split_at(word);
                match IN_MESSAGES.iter().find(|(rust, _)| *rust == word) {
                    Some((_, option)) => renamed.push_str(&(self.name)(option)),
                    None => renamed.push_str(word),
                }
                let gap = after.find(is_part).unwrap_or(after.len());
                renamed.push_str(&after[..gap]);
                rest = &after[gap..];
            }
        }
        renamed
    }
}

impl Error {
    /// This error for callers of another interface, who spell options in their own way: `name` is asked
    /// how they spell one, such as `wait_ms` or `nodes[2]`. For bindings.
    ///
    /// ```
    /// # use quorlock::{blocking::Client, AcquireOptions};
    /// # use std::time::Duration;
    /// let client = Client::connect(["memory://"])?;
    /// let never = AcquireOptions::new().wait(Duration::MAX);
    /// let error = client.mutex("invoice:42").acquire(never).unwrap_err();
    /// assert_eq!(error.field(), Some("acquire.wait_ms"));
    /// let error = error.renamed(|option| if option == "wait_ms" { "timeout" } else { option }.to_owned());
    /// assert_eq!(error.argument().as_deref(), Some("timeout"));
    /// assert!(error.text().contains(r#""invoice:42": timeout: must be"#));
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    pub fn renamed<N: Fn(&str) -> String>(&self, name: N) -> Renamed<'_, N> {
        Renamed { error: self, name }
    }

    /// What the caller calls `field`: by the name that was typed, or as `name` has it.
    fn called(&self, field: &str, name: &dyn Fn(&str) -> String) -> String {
        match &self.0.typed {
            Some(typed) => typed.to_string(),
            None => name(option_of(field)),
        }
    }

    /// The same, about an argument with two names that was given by this one. For bindings.
    #[doc(hidden)]
    pub fn typed_as(mut self, name: impl Into<Cow<'static, str>>) -> Self {
        self.0.typed = Some(name.into());
        self
    }

    /// `InvalidArgument` for an option that was given by its `older` name and by its present one at once.
    #[doc(hidden)]
    pub fn named_twice(field: impl Into<String>, older: &'static str, name: &str) -> Self {
        let message = format!("is the older name of {name}: give only one of them");
        Error::invalid(field, message).typed_as(older)
    }

    /// Writes everything there is to say, with its field as `name` has it and its other parts through `say`.
    fn compose(
        &self,
        to: &mut dyn Write,
        name: &dyn Fn(&str) -> String,
        say: &dyn Fn(&str) -> String,
    ) -> std::fmt::Result {
        if let Some(operation) = self.operation() {
            write!(to, "{operation}")?;
            if let Some(resource) = self.resource() {
                write!(to, " {resource:?}")?;
            }
            write!(to, ": ")?;
        }
        if let Some(field) = self.field() {
            write!(to, "{}: ", name(field))?;
        }
        write!(to, "{}", say(self.message()))?;
        if self.attempts() > 0 {
            let rounds = if self.attempts() == 1 {
                "round"
            } else {
                "rounds"
            };
            let ms = self.elapsed().as_secs_f64() * 1e3;
            write!(to, " (after {} {rounds}, {ms:.1} ms)", self.attempts())?;
        }
        for (index, outcome) in self.outcomes().iter().enumerate() {
            let joint = if index == 0 { "; " } else { ", " };
            write!(to, "{joint}{}", say(&outcome.to_string()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn options_are_renamed_wherever_they_stand_and_users_text_is_not() {
        let upper = |option: &str| option.to_uppercase();
        let error = Error::new(
            ErrorKind::Config,
            "set tls_cert_pem; \"node_timeout\" and wait need a longer node_timeout",
        );
        assert_eq!(
            error.renamed(upper).message(),
            "set TLS_CERT_PEM; \"node_timeout\" and wait need a longer NODE_TIMEOUT_MS"
        );
        for (field, argument) in [
            ("acquire.hold_ms_max", "HOLD_MAX_MS"),
            ("once.retention_ms", "RETENTION_MS"),
            ("nodes[2]", "NODES[2]"),
        ] {
            let error = Error::invalid(field, "is wrong").with_resource("a");
            assert_eq!(error.renamed(upper).argument().as_deref(), Some(argument));
            assert_eq!(error.renamed(upper).text(), format!("{argument}: is wrong"));
        }
    }

    #[test]
    fn an_argument_with_two_names_is_called_as_it_was_typed() {
        let error = Error::invalid("acquire.wait_ms", "is wrong").typed_as("timeout");
        assert_eq!(error.field(), Some("acquire.wait_ms"));
        let renamed = error.renamed(str::to_owned);
        assert_eq!(renamed.argument().as_deref(), Some("timeout"));
        assert_eq!(renamed.text(), "timeout: is wrong");
        let error = Error::named_twice("owner", "owner", "label");
        let text = "owner: is the older name of label: give only one of them";
        assert_eq!(error.to_string(), text);
    }

    #[test]
    fn rust_is_told_what_rust_calls_it() {
        let error = Error::invalid("acquire.hold_ms_max", "is wrong");
        assert_eq!(error.to_string(), "hold_max: is wrong");
    }
}
