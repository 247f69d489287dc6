//! What a client tells about itself and its nodes: events, counts, health, and who holds a lock.

pub(crate) mod events;
pub(crate) mod full_inspection;
pub(crate) mod health;
pub(crate) mod inspection;
pub(crate) mod known;
pub(crate) mod lock_state;
pub(crate) mod presence;
pub(crate) mod stats;
pub(crate) mod weakness;
