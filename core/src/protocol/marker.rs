//! The marker of a node: by which a server that lost data is told from one that kept it.

use std::sync::Arc;

use crate::error::{Fault, FaultClass};
use crate::protocol::parse::unexpected_reply;
use crate::protocol::{Reply, RespValue};
use crate::types::Ttl;

/// The format of what clients keep on servers that this version reads, with all before it. A server may need a
/// later one: its marker says so.
pub const FORMAT: u64 = 1;

/// Something done to a node's marker. Whatever it is, a marker that is missing is set, one of another
/// run of the server is set back, and its longest ttl is raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkerUpdate {
    /// The marker's key.
    pub key: Arc<str>,
    /// What to do besides.
    pub op: MarkerOp,
    /// The longest ttl that this client uses: a node that votes remembers it for as long as such a lease can live.
    pub ttl: Ttl,
    /// The longest that any client is known to use: a node that lost its data waits for it.
    pub ttl_max: Ttl,
    /// Random: what the node is called from now on, should it turn out to have lost its data.
    pub fresh_id: String,
    /// Which run of the server this connection goes to; `None` where it may not be asked.
    pub run: Option<Arc<str>>,
    /// False where it may go to another by now: then the marker is not compared.
    pub compares_run: bool,
    /// Whether the server keeps all that it acknowledged; `None` where it may not be asked.
    pub is_durable: Option<bool>,
}

/// What to do to a marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MarkerOp {
    /// Nothing more.
    Refresh,
    /// Let the node vote at once: it was found blank together with all others.
    Open {
        /// The id it had then.
        id: String,
        /// The ids of all nodes that were found so.
        with: Vec<String>,
    },
    /// Let the node vote once the longest ttl has passed since it was first seen.
    NotVoting {
        /// The id it was seen with.
        id: String,
        /// True where other nodes remember that the cluster was in use.
        in_use: bool,
    },
    /// Let the node vote now, as its operator wants.
    Admit,
}

/// Where a node stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerState {
    /// Found without a marker; the other nodes have not been asked yet.
    New,
    /// Found without a marker, and nobody who was asked remembers a use of the cluster.
    Blank,
    /// Restarted; the longest ttl that the other nodes know has not been asked for yet.
    Lost,
    /// Restarted; it votes again when its time is over.
    NotVoting,
    /// It votes.
    Open,
}

/// A node's marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    /// Where the node stands.
    pub state: MarkerState,
    /// What it is called since it was last seen without its data.
    pub id: String,
    /// How long until it votes, by its own clock.
    pub left_ms: u64,
    /// The longest ttl it knows of.
    pub ttl_max_ms: u64,
    /// Votes for leases that live for longer do not count: it would forget that ttl too early.
    pub recorded_ttl_ms: u64,
    /// The ids of the nodes it was opened together with, blank as they all were.
    pub opened_with: Vec<String>,
    /// The run of the server that it belongs to; `None` where that cannot be told.
    pub run: Option<String>,
    /// The node does not vote, and this run of it had been replaced by another before: both are at work.
    pub runs_alternate: bool,
}

impl Marker {
    /// Reads what the script says.
    pub(super) fn parse(list: &[RespValue]) -> Result<Reply, Fault> {
        if let [RespValue::Bytes(word), RespValue::Int(format)] = list
            && word == b"newer"
        {
            return Err(too_new(*format));
        }
        let [
            RespValue::Bytes(state),
            RespValue::Bytes(id),
            RespValue::Int(left),
            RespValue::Int(ttl_max),
            RespValue::Bytes(with),
            RespValue::Bytes(run),
            RespValue::Int(takes_turns),
            RespValue::Int(told),
        ] = list
        else {
            return Err(unexpected_reply());
        };
        let text =
            |bytes: &[u8]| String::from_utf8(bytes.to_owned()).map_err(|_| unexpected_reply());
        let number = |number: i64| u64::try_from(number).map_err(|_| unexpected_reply());
        Ok(Reply::Marker(Box::new(Marker {
            state: MarkerState::from_letter(state).ok_or_else(unexpected_reply)?,
            id: text(id)?,
            left_ms: number(*left)?,
            ttl_max_ms: number(*ttl_max)?,
            recorded_ttl_ms: number(*told)?,
            opened_with: MarkerUpdate::split_ids(&text(with)?),
            run: Some(text(run)?).filter(|run| run != "-"),
            runs_alternate: *takes_turns == 1,
        })))
    }
}

/// The server keeps what this version must not touch: a format that it does not read, or a marker in another form.
fn too_new(format: i64) -> Fault {
    let why = if format > 0 {
        format!(
            "the server needs a client that reads format {format}, and this one reads up to {FORMAT}: upgrade it"
        )
    } else {
        "a newer version of Quorlock keeps the server's marker: upgrade this client".to_owned()
    };
    Fault::refused(FaultClass::Unsupported, why)
}

/// What a run is called that is known by its start, in seconds of the server's wall clock.
pub(crate) const START_TIME_PREFIX: &str = "start:";

/// Servers tell for how many seconds they run, so two readings of one start may be so far apart.
const START_TIME_TOLERANCE_SECS: u64 = 2;

/// When a run began, where it is known by that.
fn start_time(run: &str) -> Option<u64> {
    run.strip_prefix(START_TIME_PREFIX)?.parse().ok()
}

/// True where two words stand for the same run of a server.
pub fn is_same_run(one: &str, other: &str) -> bool {
    match (start_time(one), start_time(other)) {
        (Some(one), Some(other)) => one.abs_diff(other) <= START_TIME_TOLERANCE_SECS,
        _ => one == other,
    }
}

impl MarkerState {
    /// The letter that stands for it on the server.
    pub const fn letter(self) -> &'static str {
        match self {
            MarkerState::New => "n",
            MarkerState::Blank => "b",
            MarkerState::Lost => "l",
            MarkerState::NotVoting => "g",
            MarkerState::Open => "o",
        }
    }

    /// The state that a letter stands for.
    pub fn from_letter(letter: &[u8]) -> Option<Self> {
        use MarkerState::{Blank, Lost, New, NotVoting, Open};
        let all = [New, Blank, Lost, NotVoting, Open];
        all.into_iter()
            .find(|state| state.letter().as_bytes() == letter)
    }

    /// True where nothing on the node tells that the cluster was ever in use.
    pub const fn is_blank(self) -> bool {
        matches!(self, MarkerState::New | MarkerState::Blank)
    }
}

impl MarkerUpdate {
    /// Several ids as the one word they are kept as.
    pub fn join_ids(ids: &[String]) -> String {
        if ids.is_empty() {
            return "-".to_owned();
        }
        ids.join(",")
    }

    /// The ids in such a word.
    pub fn split_ids(word: &str) -> Vec<String> {
        let ids = word.split(',').filter(|id| !id.is_empty() && *id != "-");
        ids.map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_newer_version_keeps_is_refused_for_good() {
        let newer =
            |format| Marker::parse(&[RespValue::Bytes(b"newer".to_vec()), RespValue::Int(format)]);
        for (format, words) in [
            (
                3,
                "needs a client that reads format 3, and this one reads up to 1",
            ),
            (0, "a newer version of Quorlock keeps the server's marker"),
        ] {
            let fault = newer(format).expect_err("not ours to read");
            assert!(fault.class.is_permanent() && !fault.may_have_run);
            assert!(fault.detail.contains(words), "{fault}");
        }
        let other = Marker::parse(&[RespValue::Bytes(b"older".to_vec()), RespValue::Int(1)]);
        assert_eq!(other, Err(unexpected_reply()));
    }
}
