//! The protocol between the engine and one Redis or Valkey server, without any I/O.
//!
//! The engine describes an operation as a [`Command`]. [`Request::encode`] turns it into Redis commands or Lua script
//! calls, depending on the server's [`Capabilities`]. The `node` module sends them, and [`parse()`] turns the responses
//! into a [`Reply`]. `docs/wire-format.md` specifies the keys and commands.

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
pub use command::{
    Claim, ClientId, Command, QueuePosition, Release, Renewal, SpentTicket, WaiterId, Wake,
};
#[cfg(feature = "testing")]
pub use encode::encode;
pub(crate) use marker::START_TIME_PREFIX;
pub use marker::{Marker, MarkerOp, MarkerState, MarkerUpdate, is_same_run};
pub use parse::{parse, waiter_number};
pub use redirect::Redirect;
pub use reply::{
    FenceStatus, Grant, LockView, Refusal, RefusalKind, ReleaseStatus, RenewStatus, Reply,
    RwLockHolder, RwLockView, ServerInfo,
};
pub use request::Request;
#[cfg(any(test, feature = "testing"))]
pub(crate) use script::SCRIPTS;
pub use script::Script;
pub(crate) use script::{DELETE, PROBE, ROUTING, init_digests};
pub(crate) use shown::config_value;
pub use speech::{Encoded, Frame};
pub use wire::{Capabilities, CompareDelete, RespValue, max_proposal};
