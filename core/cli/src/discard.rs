//! Implements `quorlock discard`, which marks an unfinished firing as done without running it.

use std::time::{Duration, SystemTime};

use quorlock::{ErrorKind, Schedule};

use crate::arguments::Discard;
use crate::failure::Failure;
use crate::run::CLOSE_TIMEOUT;
use crate::{escape, exit, output, timestamp};

/// Discards the firing. Exits with 77 if it is not unfinished.
pub(crate) async fn run(arguments: Discard) -> Result<u8, Failure> {
    let Discard { key, due, wait, .. } = &arguments;
    let client = (arguments.nodes).connect(|builder| builder.label("quorlock discard"))?;
    let result = discard(&client.schedule(key), *due, *wait).await;
    let _ = client.close(CLOSE_TIMEOUT).await;
    result?;
    let due = timestamp::format(*due);
    let name = escape::name(key);
    output::write(&format!("{name}: discarded the firing of {due}\n"))?;
    Ok(exit::OK)
}

/// Discards the firing, or returns the reason why nothing was changed.
async fn discard(schedule: &Schedule, due: SystemTime, wait: Duration) -> Result<(), Failure> {
    let key = schedule.name();
    match schedule.discard(due, wait).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(error) if matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Contended) => {
            let message = format!(
                "a run of {key:?} is in progress, so nothing was changed. Retry after that run, or increase --wait"
            );
            return Err(Failure::new(exit::NOT_ACQUIRED, message));
        }
        Err(error) => return Err(error.into()),
    }
    let message = match schedule.last_run().await {
        Ok(None) => format!(
            "{key:?} has no recorded runs, so nothing was changed. Check the name, --nodes and --key-prefix"
        ),
        _ => format!(
            "{key:?} has no unfinished firing of {}, so nothing was changed. `quorlock inspect` lists the \
             unfinished firings",
            timestamp::format(due)
        ),
    };
    Err(Failure::new(exit::NOTHING_TO_DISCARD, message))
}
