//! Values with rules: addresses, options, names, tokens, time. No I/O, and no clock is read here.

mod address;
mod credentials;
mod guarding;
mod list_step;
mod machine_cas;
mod node_list;
mod options;
mod tls;
mod url;
mod url_options;

pub use address::{Endpoint, Login, NodeAddress, Target, TlsName};
pub use credentials::{
    Credentials, CredentialsProvider, CredentialsReply, CredentialsRequest, SecretFile,
    SecretSources,
};
pub use guarding::RestartGuard;
pub use list_step::map_node_change;
#[cfg(not(target_family = "wasm"))]
pub use machine_cas::LoadedCas;
pub use machine_cas::MachineCas;
pub(crate) use node_list::is_padding;
pub use node_list::{parse_nodes, split_nodes};
pub(crate) use options::RETENTION_MAX;
pub use options::{AcquireOptions, LeaseOptions, Settings, node_change_wait, retention_ms};
pub use tls::{TlsSettings, normalize_pem};
