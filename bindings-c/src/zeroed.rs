//! Detects options structs that were zero-initialized instead of set to their defaults.
//!
//! Such a struct cannot be accepted. An omitted `tls_verify` or `renew` looks the same as an
//! explicit 0, so either reading would override what some callers meant.

use engine::Error;

use crate::call_error::CallError;

/// `QUORLOCK_UNSET`. No option can have this value, so 0 and negative numbers that C converts
/// implicitly are still reported as out of range.
pub(crate) const UNSET: u64 = 1 << 63;

/// Returns an error if the struct `quorlock_<name>` looks zero-initialized.
///
/// `positive` has the offset and value of each field for which 0 is invalid. `aliases` has the
/// values of each deprecated field and its replacement. A single 0 in an otherwise initialized
/// struct is left to the validation of that field.
pub(crate) fn reject_zeroed(
    name: &str,
    size: usize,
    positive: &[(usize, u64)],
    aliases: &[(u64, u64)],
) -> Result<(), Box<CallError>> {
    let count = |wanted: u64| {
        let known_to_caller = positive.iter().filter(|(offset, _)| *offset < size);
        known_to_caller
            .filter(|(_, value)| *value == wanted)
            .count()
    };
    let alias_omitted = aliases.iter().any(|(old, new)| *old == 0 && *new != UNSET);
    let is_zeroed = match count(0) {
        0 => false,
        1 => count(UNSET) == 0 || alias_omitted,
        _ => true,
    };
    if !is_zeroed {
        return Ok(());
    }
    let message = format!(
        "0 does not mean \"default\", and a designated initializer or memset sets omitted fields \
         to 0. Start from QUORLOCK_{}_INIT or call quorlock_{name}_init(), then assign the fields",
        name.to_uppercase()
    );
    Err(Error::invalid("options", message).into())
}
