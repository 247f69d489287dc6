//! A client's configuration: options, node URLs, credentials and TLS settings.
//!
//! This module parses and validates. It does no I/O and reads no clock. Start with `options.rs`, the table that defines
//! every option for all languages.

mod address;
mod credentials;
mod naming;
mod node_list;
mod operator_options;
mod options;
mod overlap;
mod publish_options;
mod restart_guard;
mod schema;
mod settings;
mod tls;
mod url;

pub use address::{Endpoint, Login, NodeAddress, Target, TlsName};
pub use credentials::{
    Credentials, CredentialsProvider, CredentialsReply, CredentialsRequest, SecretFile,
    SecretSources,
};
pub use naming::Renamed;
pub(crate) use node_list::is_padding;
pub use node_list::{NODES_MAX, map_node_change, parse_nodes, split_nodes};
pub(crate) use operator_options::check_name_prefix;
pub use operator_options::{BreakOptions, ListOptions, ListProgress};
pub(crate) use options::client_option_methods;
pub use options::{ACQUIRE_OPTIONS, AcquireOptions, CLIENT_OPTIONS, Settings};
pub use overlap::Overlap;
pub use publish_options::PublishOptions;
pub use restart_guard::RestartGuard;
pub use schema::{Calls, Constant, Language, OptionKind, OptionSpec, OptionValue};
pub(crate) use schema::{OptionType, constant, row};
pub use settings::{
    DEFAULT_CLOSE_TIMEOUT, DEFAULT_NODE_TIMEOUT_MAX, LeaseOptions, due_from_ms, node_change_wait,
    retention_ms, span_from_ms, span_from_seconds,
};
pub(crate) use settings::{RETENTION_MAX, SettingsBuilder};
#[cfg(not(target_family = "wasm"))]
pub use tls::LoadedCas;
pub use tls::{MachineCas, Pem, TlsSettings, normalize_pem};
