//! What is said to a server and what it says back, as data: commands, Lua scripts, replies. Pure.

mod class;
mod command;
mod encode;
pub(crate) mod joint;
mod marker;
mod parse;
mod plain;
mod redirect;
mod reply;
mod request;
mod script;
mod sequence;
mod shared;
mod shown;
mod speech;
mod trial;
mod wire;

pub use class::classify;
pub use command::{Claim, ClientId, Command, Place, Release, Renewal, Spent, WaiterId, Wake};
#[cfg(feature = "testing")]
pub use encode::encode;
pub(crate) use marker::START;
pub use marker::{Mark, MarkWord, Marker, MarkerState, is_same_run};
pub use parse::{parse, waiter_number};
pub use redirect::Redirect;
pub use reply::{
    Counted, Facts, Grant, LeaseWord, Refusal, RefusalKind, ReleaseWord, Reply, Sharer, Sharers,
    View,
};
pub use request::Request;
#[cfg(any(test, feature = "testing"))]
pub(crate) use script::SCRIPTS;
pub use script::Script;
pub(crate) use script::{DELETE, PROBE, ROUTING, make_digests};
pub(crate) use shown::setting;
pub use speech::{Line, Speech};
pub use wire::{Abilities, CompareDelete, Raw, proposals_max};
