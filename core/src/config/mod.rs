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
    Credentials, CredentialsProvider, CredentialsReply, CredentialsRequest, SecretFile,
    SecretSources,
};
pub use fencing::{Fencing, FencingToken};
pub use guarding::RestartGuard;
pub use list_step::map_node_change;
#[cfg(not(target_family = "wasm"))]
pub use machine_cas::LoadedCas;
pub use machine_cas::MachineCas;
pub use moment::{BootTime, Clock, Entropy};
pub use multi_keys::PERMITS_MAX;
pub(crate) use name::fnv_1a;
pub use name::{
    FENCE_COUNTERS, FENCE_COUNTERS_PER_SLOT, Keys, fence_key, marker_key, trial_key, wake_channel,
};
pub(crate) use node_list::is_padding;
pub use node_list::{parse_nodes, split_nodes};
pub(crate) use options::RETENTION_MAX;
pub use options::{AcquireOptions, LeaseOptions, Settings, node_change_wait, retention_ms};
pub use planted::{InjectedBug, InjectedBugs};
pub use slot::{CLUSTER_SLOTS, FIRST_AND_LAST_SLOT_TAGS, tag_for_slot};
pub use stance::{Mode, RwState};
pub use ticket::{Ticket, TicketId};
pub use tls::{TlsSettings, normalize_pem};
pub(crate) use token::random_hex;
pub use token::{OwnerLabel, OwnerToken, is_newer_format, is_own_format};
pub use ttl::Ttl;
pub use validity::{deadline, quorum, ttl_covering};
