//! What a client tells about itself and its nodes: events, counts, health, and who holds a lock.

mod events;
mod full_inspection;
mod health;
mod inspection;
mod known;
mod lock_state;
pub(crate) mod presence;
mod stats;
mod weakness;

pub use events::{Event, EventKind};
pub(crate) use events::{EventEmitter, Observer};
pub use full_inspection::FullInspection;
pub(crate) use full_inspection::inspect_all;
pub(crate) use health::check_health;
pub use health::{Health, NodeHealth, Warning};
pub(crate) use inspection::inspect;
pub use inspection::{HeldSlot, Inspection, NodeView, SharerView};
pub(crate) use known::InfoCache;
pub use lock_state::LockState;
pub use stats::Stats;
pub(crate) use weakness::warn_on_first_connect;
