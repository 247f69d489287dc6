//! Reads how much of a rate is in use.

use std::time::Duration;

use futures_util::future::join_all;

use crate::protocol::{RateAction, RateReply, RateTerms};
use crate::quorum::{NodeSet, ask_rate, find_rates};
use crate::types::Keys;

/// The use of one [`Rate`](crate::Rate). Each number is the largest that any node reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateUse {
    /// The length of the period.
    pub per: Duration,
    /// The limit with which the latest start was counted.
    pub limit: u32,
    /// The number of starts that still count towards the limit.
    pub starts: u64,
    /// The number of calls and jobs that wait for their turn.
    pub waiting: u64,
    /// The rest of the rate's [pause](crate::Rate::pause). `None` if the rate is not paused.
    pub pause: Option<Duration>,
}

/// Returns the rates with the name of `keys` that have a start, a waiting caller or a pause, ordered by period.
pub(super) async fn rates_in_use(nodes: &NodeSet, keys: &Keys) -> Vec<RateUse> {
    let read = |terms: RateTerms| async move {
        let mut rate = RateUse {
            per: Duration::from_millis(terms.per_ms),
            limit: terms.limit,
            starts: 0,
            waiting: 0,
            pause: None,
        };
        for reply in ask_rate(nodes, terms, RateAction::Read).await.replies {
            if let RateReply::Use {
                starts,
                waiting,
                pause_ms,
            } = reply
            {
                (rate.starts, rate.waiting) = (rate.starts.max(starts), rate.waiting.max(waiting));
                rate.pause = rate
                    .pause
                    .max((pause_ms > 0).then(|| Duration::from_millis(pause_ms)));
            }
        }
        rate
    };
    let mut rates = join_all(find_rates(nodes, keys).await.rates.into_iter().map(read)).await;
    rates.retain(|rate| rate.starts > 0 || rate.waiting > 0 || rate.pause.is_some());
    rates
}
