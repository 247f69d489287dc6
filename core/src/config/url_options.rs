//! What follows the `?` of a node's URL: our own options, and those that other clients read there.

use rustls_pki_types::ServerName;

use crate::config::address::Login;

/// What the options say.
#[derive(Default)]
pub(super) struct Options {
    pub(super) login: Login,
    pub(super) sentinel_login: Login,
    pub(super) db: Option<u32>,
    pub(super) min_replicas: Option<u8>,
    pub(super) tls_server_name: Option<String>,
    pub(super) sentinel_tls_server_name: Option<String>,
    pub(super) tls_check_hostname: Option<bool>,
}

/// What an option is about, whichever client it was written for.
enum Subject {
    Db,
    MinReplicas,
    User,
    Password,
    SentinelUser,
    SentinelPassword,
    ServerName,
    SentinelServerName,
    /// Whether a certificate must be for the server's name.
    CheckHostname,
    /// Whether TLS is spoken, which the scheme says here.
    Tls,
    /// Whether a server's certificate is checked.
    Check,
    /// How another client does its own work, or what is so here anyway: nothing follows from these values.
    Nothing(&'static [&'static str]),
    /// Something that is not said in a URL here; the text says where it is.
    Elsewhere(&'static str),
}

/// Options of other clients about connections, pools and texts that this one has no use for.
const OF_OTHERS: [&str; 26] = [
    "autoresubscribe",
    "clientname",
    "connectionname",
    "decoderesponses",
    "enableautopipelining",
    "enableofflinequeue",
    "enablereadycheck",
    "encoding",
    "encodingerrors",
    "healthcheckinterval",
    "keepalive",
    "lazyconnect",
    "libname",
    "libversion",
    "maxconnections",
    "maxidleconns",
    "maxretries",
    "maxretriesperrequest",
    "minidleconns",
    "nodelay",
    "poolsize",
    "retryonerror",
    "retryontimeout",
    "showfriendlyerrorstack",
    "socketkeepalive",
    "stringnumbers",
];

const CERTIFICATES: &str =
    "certificates are given to the client (tls_ca_pem, tls_cert_pem, tls_key_pem)";
const CHECK: &str = "only the client can be told not to check certificates (tls_verify)";
const LIMITS: &str = "time limits are given to the client (node_timeout, connect_timeout)";
const PREFIX: &str = "what keys begin with is given to the client (key_prefix)";
const PRIMARY: &str = "the primary's name is the path of redis+sentinel://host,host/name";
const UNKNOWN: &str = "takes no options but db, user, password, min_replicas and tls_server_name; set others on the \
                       client, and write an & in a password as %26";
const USE_TLS: &str =
    "has an option about TLS, and its scheme is one without: begin with rediss://";

/// The subject of an option, which clients write as `ssl_cert_reqs`, `sslCertReqs` or `ssl-cert-reqs`.
fn subject(name: &str) -> Option<Subject> {
    let name: String = name
        .chars()
        .filter(|letter| !"_-".contains(*letter))
        .collect();
    Some(match name.to_ascii_lowercase().as_str() {
        "db" | "database" => Subject::Db,
        "minreplicas" => Subject::MinReplicas,
        "user" | "username" => Subject::User,
        "password" => Subject::Password,
        "sentineluser" | "sentinelusername" => Subject::SentinelUser,
        "sentinelpassword" => Subject::SentinelPassword,
        "tlsservername" | "sslservername" | "servername" => Subject::ServerName,
        "sentineltlsservername" => Subject::SentinelServerName,
        "tlscheckhostname" => Subject::CheckHostname,
        "ssl" | "tls" => Subject::Tls,
        "sslcertreqs" | "sslcheckhostname" | "rejectunauthorized" => Subject::Check,
        "family" => Subject::Nothing(&["0", "4", "6"]),
        "protocol" => Subject::Nothing(&["2", "3"]),
        "keyprefix" | "prefix" => Subject::Elsewhere(PREFIX),
        "mastername" | "servicename" | "sentinelmasterid" => Subject::Elsewhere(PRIMARY),
        other if OF_OTHERS.contains(&other) => Subject::Nothing(&[]),
        other if other.contains("timeout") => Subject::Elsewhere(LIMITS),
        other if other.starts_with("ssl") || other.starts_with("tls") => {
            Subject::Elsewhere(CERTIFICATES)
        }
        _ => return None,
    })
}

impl Options {
    /// Reads what follows the `?`; an error says what is wrong and holds nothing of the text.
    pub(super) fn read(
        query: &str,
        is_tls: bool,
        decode: impl Fn(&str) -> Result<String, String>,
    ) -> Result<Options, String> {
        let mut options = Options::default();
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let value = decode(value)?;
            let word = value.to_ascii_lowercase();
            let is_on = matches!(&*word, "" | "true" | "1" | "yes" | "on");
            match subject(name).ok_or(UNKNOWN)? {
                Subject::Db => put(&mut options.db, number(&value, "db")?, "databases")?,
                Subject::MinReplicas => {
                    let number = number(&value, "min_replicas")?;
                    put(&mut options.min_replicas, number, "values of min_replicas")?;
                }
                Subject::User => put(&mut options.login.user, value, "users")?,
                Subject::Password => put(&mut options.login.password, value, "passwords")?,
                Subject::SentinelUser => {
                    put(&mut options.sentinel_login.user, value, "users")?;
                }
                Subject::SentinelPassword => {
                    put(&mut options.sentinel_login.password, value, "passwords")?;
                }
                Subject::ServerName | Subject::SentinelServerName | Subject::CheckHostname
                    if !is_tls =>
                {
                    return Err(USE_TLS.to_owned());
                }
                Subject::ServerName => put_server_name(&mut options.tls_server_name, value)?,
                Subject::SentinelServerName => {
                    put_server_name(&mut options.sentinel_tls_server_name, value)?;
                }
                Subject::CheckHostname => {
                    let check = checks_hostname(&word)?;
                    put(
                        &mut options.tls_check_hostname,
                        check,
                        "values of tls_check_hostname",
                    )?;
                }
                Subject::Tls if is_on == is_tls => {}
                Subject::Tls if is_on => return Err(USE_TLS.to_owned()),
                Subject::Tls => {
                    return Err(
                        "switches TLS off, and its scheme asks for it: begin with redis://"
                            .to_owned(),
                    );
                }
                Subject::Check | Subject::Elsewhere(CERTIFICATES) if !is_tls => {
                    return Err(USE_TLS.to_owned());
                }
                Subject::Check if is_on || matches!(&*word, "required" | "cert_required") => {}
                Subject::Check => return Err(CHECK.to_owned()),
                // What is read as such a value may be the rest of a password.
                Subject::Nothing(values) => {
                    let is_one = values.is_empty() || values.contains(&&*word);
                    if !is_one || value.contains(['@', '/', '?', '#']) {
                        return Err("has an option with a value that it cannot have".to_owned());
                    }
                }
                Subject::Elsewhere(why) => {
                    return Err(format!("has an option that it cannot have: {why}"));
                }
            }
        }
        Ok(options)
    }

    /// True where `text` has an option in it, such as `?db=1`.
    pub(super) fn are_in(text: &str) -> bool {
        let mut options = text.split(['?', '&']).skip(1);
        options.any(|option| {
            option
                .split_once('=')
                .is_some_and(|(name, _)| subject(name).is_some())
        })
    }
}

/// Notes what an option says, which may be said twice if it is the same.
pub(super) fn put<T: PartialEq>(place: &mut Option<T>, value: T, what: &str) -> Result<(), String> {
    match place {
        Some(there) if *there != value => Err(format!("names two {what}")),
        _ => {
            *place = Some(value);
            Ok(())
        }
    }
}

fn put_server_name(place: &mut Option<String>, name: String) -> Result<(), String> {
    if ServerName::try_from(name.as_str()).is_err() {
        let why = "has an invalid TLS server name: use a host name or IP address, without a port or wildcard";
        return Err(why.to_owned());
    }
    put(place, name, "TLS server names")
}

/// Parses `tls_check_hostname`. Only an explicit `false` turns the check off.
fn checks_hostname(word: &str) -> Result<bool, String> {
    match word {
        "true" => Ok(true),
        "false" if cfg!(target_family = "wasm") => {
            Err("has tls_check_hostname=false, which WebAssembly does not support".to_owned())
        }
        "false" => Ok(false),
        _ => Err("has an invalid tls_check_hostname: use true or false".to_owned()),
    }
}

fn number<T: std::str::FromStr>(value: &str, what: &str) -> Result<T, String> {
    value
        .parse()
        .map_err(|_| format!("{what} must be a number, and not as large as that"))
}
