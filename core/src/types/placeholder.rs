//! The *placeholder*: the owner token that replaces a holder's token when its lock is broken.
//!
//! No client holds a lock under a placeholder, so it only keeps the lock occupied until the old expiry. Its ID is
//! derived from the replaced token, which lets the holder recognize it. Its label says who broke the lock and why.
//! A script that does not check for it sees an ordinary token of another holder.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::types::token::{OwnerLabel, OwnerToken, TOKEN_PREFIX};

/// The last digits of every placeholder's ID.
const ID_SUFFIX: &str = "b40ce400";
/// The text between the breaker's label and the reason.
const SEPARATOR: &str = " broke this lock: ";
/// The ASCII characters of a reason that are percent-encoded. Like any label, the result is printable ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// Who broke a lock, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BreakNotice {
    /// The label of the client that broke the lock, as `host/pid/language/label`.
    pub by: String,
    /// The reason that the client gave.
    pub reason: String,
}

impl BreakNotice {
    /// Creates the notice of a break by the client with this `label`.
    pub fn new(label: &OwnerLabel, reason: &str) -> Self {
        BreakNotice {
            by: label.as_str().to_owned(),
            reason: reason.to_owned(),
        }
    }

    /// Reads the notice from a placeholder. Returns `None` for any other token.
    pub fn of(token: &OwnerToken) -> Option<Self> {
        let (by, reason) = token.label().split_once(SEPARATOR)?;
        token.id().ends_with(ID_SUFFIX).then(|| BreakNotice {
            by: by.to_owned(),
            reason: percent_decode_str(reason).decode_utf8_lossy().into_owned(),
        })
    }

    /// Returns true if `label` is the label of a placeholder.
    pub(crate) fn is_in(label: &str) -> bool {
        label.contains(SEPARATOR)
    }

    /// Returns the placeholder that replaces `owner`.
    pub fn placeholder_for(&self, owner: &OwnerToken) -> OwnerToken {
        let (id, by) = (placeholder_id(owner), &self.by);
        let reason = utf8_percent_encode(&self.reason, ENCODED);
        let text = format!("{TOKEN_PREFIX}{id}.{by}{SEPARATOR}{reason}");
        OwnerToken::parse(&text).expect("the ID has 40 hex digits")
    }

    /// Returns the notice for a message, with control characters escaped.
    pub fn describe(&self) -> String {
        format!(
            "broken by {} with the reason {:?}",
            self.by.escape_debug(),
            self.reason
        )
    }
}

/// Returns the ID of every placeholder for `owner`, whichever client wrote it.
///
/// It depends on the whole token, because `quorlock/redlock` passes a lock on by appending to the token.
pub fn placeholder_id(owner: &OwnerToken) -> String {
    let digest = sha1_smol::Sha1::from(owner.as_bytes()).hexdigest();
    [&digest[ID_SUFFIX.len()..], ID_SUFFIX].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholder_is_printable_and_keeps_the_reason() {
        let owner = OwnerToken::parse(&format!("q1.{:040}.a{SEPARATOR}b", 7)).expect("valid");
        assert_eq!(
            BreakNotice::of(&owner),
            None,
            "a label alone makes no placeholder"
        );
        let notice = BreakNotice::new(
            &OwnerLabel::new("h", 1, "rust", ""),
            "100%25 hängt\n\x1b[2J",
        );
        let placeholder = notice.placeholder_for(&owner);
        assert!(
            placeholder
                .expose()
                .bytes()
                .all(|byte| (b' '..=b'~').contains(&byte))
        );
        assert_eq!(placeholder.id(), placeholder_id(&owner));
        assert_eq!(BreakNotice::of(&placeholder).as_ref(), Some(&notice));
        let successor = OwnerToken::parse(&format!("{}+", owner.expose())).expect("valid");
        assert_ne!(placeholder_id(&successor), placeholder_id(&owner));
        assert!(!notice.describe().contains(char::is_control));
    }
}
