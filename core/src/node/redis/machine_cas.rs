use std::env;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject};

use crate::config::{LoadedCas, MachineCas};
use crate::node::redis::limited_read::{PEM_BYTES_MAX, read_limited};

/// Returns the machine's CAs. Reads them on the first call for a client, which blocks.
pub(super) fn machine_cas(machine: &MachineCas) -> Arc<LoadedCas> {
    machine.get_or_load(|| {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let (file, directories) = (variable("SSL_CERT_FILE"), variable("SSL_CERT_DIR"));
        let mut cas = LoadedCas::default();
        // As in OpenSSL, the system's store is replaced only if both variables are set.
        match (&file, &directories) {
            (None, None) => cas.certificates = system_store(),
            (Some(_), Some(_)) => {}
            _ => cas.certificates = system_files(),
        }
        if let Some(file) = file {
            add_file(&mut cas, "SSL_CERT_FILE", file.as_ref());
        }
        for directory in directories.iter().flat_map(env::split_paths) {
            if !directory.as_os_str().is_empty() {
                add_directory(&mut cas, "SSL_CERT_DIR", &directory);
            }
        }
        if let Some(file) = variable("NODE_EXTRA_CA_CERTS").filter(|_| machine.is_node_js) {
            add_file(&mut cas, "NODE_EXTRA_CA_CERTS", file.as_ref());
        }
        cas
    })
}

/// Returns the operating system's store. A missing store is not an error: many containers have none.
#[cfg(not(target_os = "macos"))]
fn system_store() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The keychain is not read: Apple's Security framework is unsafe in a forked process, and linking it requires
/// Apple's SDK.
#[cfg(target_os = "macos")]
fn system_store() -> Vec<CertificateDer<'static>> {
    system_files()
}

/// Returns the CAs in OpenSSL's default locations. `rustls_native_certs` skips them if either variable is set.
fn system_files() -> Vec<CertificateDer<'static>> {
    let mut cas = LoadedCas::default();
    if cfg!(unix) {
        add_file(&mut cas, "", Path::new("/etc/ssl/cert.pem"));
        add_directory(&mut cas, "", Path::new("/etc/ssl/certs"));
    }
    cas.certificates
}

fn add_file(cas: &mut LoadedCas, variable: &str, path: &Path) {
    if read_certificates(cas, variable, path) == Some(0) {
        record_problem(cas, variable, path, "it contains no PEM certificate");
    }
}

/// Files without certificates, such as revocation lists, are normal in a directory.
fn add_directory(cas: &mut LoadedCas, variable: &str, path: &Path) {
    match fs::read_dir(path) {
        Ok(entries) => {
            let paths = entries.flatten().map(|entry| entry.path());
            for path in paths.filter(|path| path.is_file()) {
                read_certificates(cas, variable, &path);
            }
        }
        Err(error) => record_problem(cas, variable, path, &error.to_string()),
    }
}

/// Adds the certificates of a file. Returns their number, or `None` after noting a problem.
fn read_certificates(cas: &mut LoadedCas, variable: &str, path: &Path) -> Option<usize> {
    let before = cas.certificates.len();
    let mut failure = None;
    match fs::File::open(path).and_then(|file| read_limited(file, PEM_BYTES_MAX)) {
        Ok(bytes) => {
            let results: Vec<Result<_, pem::Error>> =
                CertificateDer::pem_slice_iter(&bytes).collect();
            if results.iter().any(Result::is_err) {
                failure = Some("it is not valid PEM".to_owned());
            }
            cas.certificates.extend(results.into_iter().flatten());
        }
        Err(error) => failure = Some(error.to_string()),
    }
    if let Some(why) = failure {
        record_problem(cas, variable, path, &why);
        return None;
    }
    Some(cas.certificates.len() - before)
}

fn record_problem(cas: &mut LoadedCas, variable: &str, path: &Path, why: &str) {
    // A value with PEM text instead of a path may contain a private key.
    let problem = match path.to_string_lossy().contains("-----") {
        true => format!("{variable} must be a path, not PEM text"),
        false => format!("cannot use {path:?} from {variable}: {why}"),
    };
    cas.problems.push(problem);
}
