//! The flags for TLS certificate files and their deprecated aliases.
//!
//! Each alias is a separate hidden argument rather than a clap alias, because it also has an environment variable.

use std::path::PathBuf;

use clap::Args;
use quorlock::ClientBuilder;

use crate::exit;
use crate::failure::Failure;
use crate::help;
use crate::input;

/// The paths of the TLS certificate and key files.
#[derive(Args, Debug, Clone)]
pub(crate) struct Certificates {
    /// PEM file with additional CA certificates to trust for rediss://
    #[arg(long, value_name = "FILE", env = "QUORLOCK_TLS_CA_FILE", help_heading = help::TLS)]
    tls_ca_file: Option<PathBuf>,
    /// PEM file with the client certificate, followed by any intermediate certificates
    #[arg(long, value_name = "FILE", env = "QUORLOCK_TLS_CERT_FILE", help_heading = help::TLS)]
    tls_cert_file: Option<PathBuf>,
    /// PEM file with the unencrypted private key of the client certificate
    #[arg(long, value_name = "FILE", env = "QUORLOCK_TLS_KEY_FILE", help_heading = help::TLS)]
    tls_key_file: Option<PathBuf>,
    /// Deprecated alias of --tls-ca-file
    #[arg(long, hide = true, value_name = "FILE", env = "QUORLOCK_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Deprecated alias of --tls-cert-file
    #[arg(long, hide = true, value_name = "FILE", env = "QUORLOCK_CERT_FILE")]
    cert_file: Option<PathBuf>,
    /// Deprecated alias of --tls-key-file
    #[arg(long, hide = true, value_name = "FILE", env = "QUORLOCK_CERT_KEY_FILE")]
    cert_key_file: Option<PathBuf>,
}

impl Certificates {
    /// Sets the files on `builder`. Fails if both a flag and its deprecated alias are set.
    pub(crate) fn set(&self, mut builder: ClientBuilder) -> Result<ClientBuilder, Failure> {
        type Setter = fn(ClientBuilder, PathBuf) -> ClientBuilder;
        type Flag<'a> = (&'a str, &'a Option<PathBuf>);
        let files: [(Flag<'_>, Flag<'_>, Setter); 3] = [
            (
                ("--tls-ca-file", &self.tls_ca_file),
                ("--ca-file", &self.ca_file),
                ClientBuilder::tls_ca_file,
            ),
            (
                ("--tls-cert-file", &self.tls_cert_file),
                ("--cert-file", &self.cert_file),
                ClientBuilder::tls_cert_file,
            ),
            (
                ("--tls-key-file", &self.tls_key_file),
                ("--cert-key-file", &self.cert_key_file),
                ClientBuilder::tls_key_file,
            ),
        ];
        for ((name, current), (alias_name, alias), set) in files {
            if current.is_some() && alias.is_some() {
                let message =
                    format!("{alias_name}: is a deprecated alias of {name}; set only one of them");
                return Err(Failure::new(exit::USAGE, message));
            }
            if let Some(path) = current.as_ref().or(alias.as_ref()) {
                builder = set(builder, input::existing_path(path));
            }
        }
        Ok(builder)
    }
}
