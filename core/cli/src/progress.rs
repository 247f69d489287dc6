//! Shows the progress of a long operation on standard error.

use std::io::{self, Write};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::output;

/// The time after which a terminal starts to show progress, and the time between two updates.
pub(crate) const PROGRESS_DELAY: Duration = Duration::from_millis(500);
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The time between two lines of progress in a file or a pipe.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `work`. If standard error is a terminal, shows the result of `describe` there in one line, and then erases it.
pub(crate) async fn on_terminal<T>(
    work: impl Future<Output = T>,
    describe: impl Fn() -> String,
) -> T {
    if !output::can_redraw(&io::stderr()) {
        return work.await;
    }
    // The line is overwritten with spaces, because a Windows console may not interpret escape sequences.
    let mut width = 0;
    let redraw = || {
        let line = describe();
        width = line.len().max(width);
        let _ = write!(io::stderr(), "\r{line:width$}");
    };
    let result = with_updates(work, (PROGRESS_DELAY, PROGRESS_INTERVAL), redraw).await;
    if width > 0 {
        let _ = write!(io::stderr(), "\r{:width$}\r", "");
    }
    result
}

/// Like [`on_terminal`], but prints a line for each update if standard error is not a terminal.
pub(crate) async fn always<T>(work: impl Future<Output = T>, describe: impl Fn() -> String) -> T {
    if output::can_redraw(&io::stderr()) {
        return on_terminal(work, describe).await;
    }
    with_updates(work, (LOG_INTERVAL, LOG_INTERVAL), || {
        output::log(&describe())
    })
    .await
}

async fn with_updates<T>(
    work: impl Future<Output = T>,
    (delay, interval): (Duration, Duration),
    mut update: impl FnMut(),
) -> T {
    let mut work = std::pin::pin!(work);
    let mut next_update = Instant::now() + delay;
    loop {
        tokio::select! {
            result = &mut work => return result,
            () = sleep_until(next_update) => {
                update();
                next_update = Instant::now() + interval;
            }
        }
    }
}
