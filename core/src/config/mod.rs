//! Values with rules: addresses, options, names, tokens, time. No I/O, and no clock is read here.

mod address;
mod credentials;
mod fencing;
mod guarding;
mod list_step;
mod machine_cas;
mod moment;
mod multi_keys;
mod name;
mod node_list;
mod options;
mod planted;
mod slot;
mod stance;
mod ticket;
mod tls;
mod token;
mod ttl;
mod url;
mod url_options;
mod validity;

pub use address::{Endpoint, Login, NodeAddress, Target, TlsName};
pub use credentials::{
    Credentials, CredentialsReply, CredentialsRequest, Provider, SourceFile, Sources,
};
pub use fencing::{Fencing, FencingToken};
pub use guarding::RestartGuard;
pub use list_step::next_nodes;
#[cfg(not(target_family = "wasm"))]
pub use machine_cas::LoadedCas;
pub use machine_cas::MachineCas;
pub use moment::{Clock, Entropy, Moment};
pub use multi_keys::PERMITS_MAX;
pub(crate) use name::fnv_1a;
pub use name::{COUNTERS, Keys, SLOT_COUNTERS, fence_key, marker_key, trial_key, wake_channel};
pub(crate) use node_list::is_blank;
pub use node_list::{parse_nodes, split_nodes};
pub(crate) use options::RETENTION_MAX;
pub use options::{AcquireOptions, Settings, Terms, retention_ms, wait_for_change};
pub use planted::{Planted, PlantedBug};
pub use slot::{END_TAGS, SLOTS, tag_of};
pub use stance::{Mode, Stance};
pub use ticket::{Ticket, TicketId};
pub use tls::{TlsSettings, pem_of};
pub(crate) use token::random_hex;
pub use token::{OwnerLabel, OwnerToken, is_newer_format, is_own_format};
pub use ttl::Ttl;
pub use validity::{covering, deadline, quorum};
