//! Value types: keys, tokens, tickets and time. This module does no I/O and reads no clock.

mod fencing;
mod moment;
mod multi_keys;
mod name;
mod planted;
mod slot;
mod stance;
mod ticket;
mod token;
mod ttl;
mod validity;

pub use fencing::{Fencing, FencingToken};
pub use moment::{BootTime, Clock, Entropy};
pub use multi_keys::PERMITS_MAX;
pub(crate) use name::fnv_1a;
pub use name::{
    FENCE_COUNTERS, FENCE_COUNTERS_PER_SLOT, Keys, fence_key, marker_key, trial_key, wake_channel,
};
pub use planted::{InjectedBug, InjectedBugs};
pub use slot::{CLUSTER_SLOTS, FIRST_AND_LAST_SLOT_TAGS, tag_for_slot};
pub use stance::{Mode, RwState};
pub use ticket::{Ticket, TicketId};
pub(crate) use token::random_hex;
pub use token::{OwnerLabel, OwnerToken, is_newer_format, is_own_format};
pub use ttl::Ttl;
pub use validity::{deadline, quorum, ttl_covering};
