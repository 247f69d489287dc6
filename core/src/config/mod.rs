//! Values with rules: addresses, options, names, tokens, time. No I/O, and no clock is read here.

mod address;
mod credentials;
mod node_list;
mod options;
mod restart_guard;
mod tls;
mod url;

pub use address::{Endpoint, Login, NodeAddress, Target, TlsName};
pub use credentials::{
    Credentials, CredentialsProvider, CredentialsReply, CredentialsRequest, SecretFile,
    SecretSources,
};
pub(crate) use node_list::is_padding;
pub use node_list::map_node_change;
pub use node_list::{parse_nodes, split_nodes};
pub(crate) use options::RETENTION_MAX;
pub use options::{AcquireOptions, LeaseOptions, Settings, node_change_wait, retention_ms};
pub use restart_guard::RestartGuard;
#[cfg(not(target_family = "wasm"))]
pub use tls::LoadedCas;
pub use tls::MachineCas;
pub use tls::{TlsSettings, normalize_pem};
