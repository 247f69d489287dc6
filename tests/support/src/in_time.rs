//! Upper limits on time that hold on a busy machine.
//!
//! A machine can only make things take longer. So what is in time once can be in time, and a fault that waits for the
//! wrong thing is late in every try.

use std::time::Duration;

const TRIES: usize = 8;

/// Panics at the caller's line, saying `what`, unless one of some tries takes less than `limit`. Each says what it took.
#[track_caller]
pub fn in_time(limit: Duration, what: &str, mut once: impl FnMut() -> Duration) {
    let late = (0..TRIES).map(|_| once()).take_while(|took| *took >= limit);
    judge(limit, what, &late.collect::<Vec<_>>());
}

/// [`in_time`] for a test on a tokio runtime.
pub async fn in_time_async(limit: Duration, what: &str, mut once: impl AsyncFnMut() -> Duration) {
    let mut late = Vec::new();
    while late.len() < TRIES {
        match once().await {
            took if took < limit => break,
            took => late.push(took),
        }
    }
    judge(limit, what, &late);
}

#[track_caller]
fn judge(limit: Duration, what: &str, late: &[Duration]) {
    assert!(
        late.len() < TRIES,
        "never within {limit:?}: {what}: {late:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn the_first_try_that_is_in_time_is_the_last() {
        let mut tries = [LIMIT, LIMIT, Duration::ZERO, LIMIT, Duration::ZERO].into_iter();
        in_time(LIMIT, "the third", || tries.next().expect("no more"));
        in_time_async(LIMIT, "the fifth", async || tries.next().expect("no more")).await;
        assert_eq!(tries.next(), None);
    }

    #[test]
    #[should_panic(expected = "never within 1s: it")]
    fn what_is_always_late_fails() {
        in_time(LIMIT, "it", || LIMIT);
    }

    #[tokio::test]
    #[should_panic(expected = "never within 1s: it")]
    async fn what_is_always_late_fails_on_a_runtime() {
        in_time_async(LIMIT, "it", async || LIMIT).await;
    }
}
