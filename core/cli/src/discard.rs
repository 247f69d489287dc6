//! Implements `quorlock discard`, which marks an unfinished firing as done without running it.

use crate::arguments::Discard;
use crate::failure::Failure;
use crate::run::CLOSE_TIMEOUT;
use crate::{escape, exit, output, timestamp};

/// Discards the firing. Exits with 77 if it is not unfinished.
pub(crate) async fn run(arguments: Discard) -> Result<u8, Failure> {
    let Discard { key, due, wait, .. } = &arguments;
    let client = (arguments.nodes).connect(|builder| builder.label("quorlock discard"))?;
    let is_discarded = client.schedule(key).discard(*due, *wait).await;
    let _ = client.close(CLOSE_TIMEOUT).await;
    let due = timestamp::format(*due);
    if !is_discarded? {
        let message = format!(
            "{key:?} has no unfinished firing of {due}, so nothing was changed. `quorlock inspect` lists the \
             unfinished firings"
        );
        return Err(Failure::new(exit::NOTHING_TO_DISCARD, message));
    }
    let name = escape::name(key);
    output::write(&format!("{name}: discarded the firing of {due}\n"))?;
    Ok(exit::OK)
}
