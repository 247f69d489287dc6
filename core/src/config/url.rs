//! Reading a node's URL: `redis://`, `rediss://`, `redis+sentinel://`, `redis+cluster://`, `unix://` or `memory://`.
//!
//! People write URLs by hand, with a password as it is and with options that another client knows. What has one
//! meaning only is read so; for the rest the error says what stands in the way, and never what stands there.

use rustls_pki_types::ServerName;
use url::{ParseError, Url};

use crate::config::address::{Endpoint, Login, NodeAddress, Target};
use crate::config::node_list::{is_padding, is_separator};
use crate::error::{Error, Result};
use crate::platform::HAS_PATH_SOCKETS;

const SCHEMES: &str = "must begin with redis://, rediss://, redis+sentinel://, redis+cluster://, unix:// or \
                       memory://";
const EMPTY: &str = "must be a URL such as redis://host:6379, and is empty: is there a comma too many, or a variable \
                     without a value?";
const ENCODE: &str = "can be read in more than one way: in a user and a password write / as %2F, ? as %3F, # as %23, \
                      @ as %40 and % as %25";
const FRAGMENT: &str =
    "must not have a #fragment; in a password write # as %23, and put an @ behind it";
const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
/// The most `@` that are tried as the end of a login.
const LOGIN_ENDS_MAX: usize = 8;

impl NodeAddress {
    /// Reads a node URL; `field` names it in errors, which never repeat the URL's secrets.
    pub fn parse(field: &str, text: &str) -> Result<Self> {
        read(text).map_err(|why| Error::config(field, why))
    }
}

/// A part of the URL, or what is wrong with it: text that holds nothing of the URL itself.
type Read<T> = Result<T, String>;

/// What a scheme stands for.
#[derive(Clone, Copy)]
enum Kind {
    Server,
    Sentinel,
    Cluster,
    Socket,
}

/// What a URL says behind its scheme, as it stands there.
struct Parts<'a> {
    /// What stands before the `@`.
    login: &'a str,
    hosts: &'a str,
    path: &'a str,
    /// What follows the `?`.
    query: &'a str,
}

impl<'a> Parts<'a> {
    /// The parts where the login ends at `at`, or where there is none.
    fn of(rest: &'a str, at: Option<usize>) -> Self {
        let (login, rest) = at.map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (hosts, tail) = rest.split_at(end_of_hosts(rest));
        let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
        Parts {
            login,
            hosts,
            path,
            query,
        }
    }
}

fn end_of_hosts(rest: &str) -> usize {
    rest.find(['/', '?', '#']).unwrap_or(rest.len())
}

fn read(text: &str) -> Read<NodeAddress> {
    let text = text.trim_matches(is_padding);
    if text.is_empty() {
        return Err(EMPTY.to_owned());
    }
    let (scheme, rest) = text.split_once("://").ok_or(SCHEMES)?;
    let (kind, tls) = match scheme.to_ascii_lowercase().as_str() {
        "memory" => return memory(rest),
        "redis" | "valkey" => (Kind::Server, false),
        "rediss" | "valkeys" => (Kind::Server, true),
        "redis+sentinel" | "valkey+sentinel" => (Kind::Sentinel, false),
        "rediss+sentinel" | "valkeys+sentinel" => (Kind::Sentinel, true),
        "redis+cluster" | "valkey+cluster" => (Kind::Cluster, false),
        "rediss+cluster" | "valkeys+cluster" => (Kind::Cluster, true),
        "unix" => (Kind::Socket, false),
        name if name.contains('=') => {
            return Err("must be the URL alone, without the name and the = before it".to_owned());
        }
        _ => return Err(SCHEMES.to_owned()),
    };
    let as_standard = Parts::of(rest, rest[..end_of_hosts(rest)].rfind('@'));
    address(kind, tls, &as_standard).or_else(|error| with_raw_password(kind, tls, rest, error))
}

/// Reads a URL that makes no sense as the standard has it: a `/`, `?` or `#` in the password, written as it is,
/// ended the host's part too early. The login then goes on to a later `@`, if there is one such reading alone.
fn with_raw_password(kind: Kind, tls: bool, rest: &str, error: String) -> Read<NodeAddress> {
    let end = end_of_hosts(rest);
    let later = rest.rmatch_indices('@').map(|(at, _)| at);
    let later = later.take_while(|at| *at > end).take(LOGIN_ENDS_MAX);
    let read = later.map(|at| {
        let parts = Parts::of(rest, Some(at));
        let address = address(kind, tls, &parts)?;
        // An encoded letter may be meant as it stands, among others that are. Without a colon there is no
        // password, and with an option in it it is rather a URL that is wrong elsewhere.
        let is_clear = !has_encoded(parts.login) && parts.login.contains(':');
        (is_clear && !Options::are_in(parts.login))
            .then_some(address)
            .ok_or_else(|| ENCODE.to_owned())
    });
    let read: Vec<Read<NodeAddress>> = read.collect();
    let is_ambiguous = |read: &&Read<NodeAddress>| match read {
        Ok(_) => true,
        Err(why) => why == ENCODE,
    };
    if read.iter().filter(is_ambiguous).count() > 1 {
        return Err(ENCODE.to_owned());
    }
    // Of what is wrong with each, the last `@` tells best.
    let first = read.first().and_then(|read| read.as_ref().err().cloned());
    let found = read.into_iter().find(|read| is_ambiguous(&read));
    found.unwrap_or(Err(first.unwrap_or(error)))
}

fn has_encoded(text: &str) -> bool {
    let mut three = text.as_bytes().windows(3);
    three.any(|three| three[0] == b'%' && three[1..].iter().all(u8::is_ascii_hexdigit))
}

fn memory(name: &str) -> Read<NodeAddress> {
    if name.contains(['@', '/', '?', '#']) || name.contains(char::is_control) {
        return Err("memory:// takes a plain name only".to_owned());
    }
    let name = name.to_owned();
    Ok(NodeAddress::from_target(Target::Memory { name }))
}

fn address(kind: Kind, tls: bool, parts: &Parts<'_>) -> Read<NodeAddress> {
    if parts.path.contains('#') {
        return Err(FRAGMENT.to_owned());
    }
    let options = Options::read(parts.query, tls, decode)?;
    let mut db = options.db;
    let mut numbered = |path: &str| match path.trim_matches('/') {
        "" => Ok(()),
        text => {
            let number = text
                .parse()
                .map_err(|_| "the path must be a database number")?;
            put(&mut db, number, "databases")
        }
    };
    let target = match kind {
        Kind::Server => {
            numbered(parts.path)?;
            let at = endpoint(parts.hosts, REDIS_PORT)?;
            Target::Tcp { at, tls }
        }
        Kind::Cluster => {
            numbered(parts.path)?;
            let seeds = endpoints(parts.hosts, REDIS_PORT)?;
            Target::Cluster { seeds, tls }
        }
        Kind::Sentinel => {
            let path = parts.path.trim_start_matches('/');
            let (primary, path) = path.split_once('/').unwrap_or((path, ""));
            numbered(path)?;
            let primary = decode(primary)?;
            if primary.is_empty() || primary.contains(|c: char| "/@".contains(c) || c.is_control())
            {
                return Err("names no primary: redis+sentinel://host,host/name".to_owned());
            }
            Target::Sentinel {
                sentinels: endpoints(parts.hosts, SENTINEL_PORT)?,
                primary,
                tls,
            }
        }
        Kind::Socket if !HAS_PATH_SOCKETS => {
            return Err(
                "works on Linux and macOS only: name the server by redis://host:port".to_owned(),
            );
        }
        Kind::Socket => {
            if !parts.hosts.is_empty() {
                return Err("must be unix:///path: three slashes before the path".to_owned());
            }
            let path = decode(parts.path)?;
            if path.len() < 2 {
                return Err("names no socket path".to_owned());
            }
            Target::Unix { path }
        }
    };
    if !matches!(kind, Kind::Sentinel) && options.sentinel_login != Login::default() {
        return Err("has a login for sentinels, and is not redis+sentinel://".to_owned());
    }
    if !matches!(kind, Kind::Sentinel) && options.sentinel_tls_server_name.is_some() {
        return Err("has sentinel_tls_server_name, which requires rediss+sentinel://".to_owned());
    }
    Ok(NodeAddress {
        tls_server_name: options.tls_server_name,
        sentinel_tls_server_name: options.sentinel_tls_server_name,
        tls_check_hostname: options.tls_check_hostname.unwrap_or(true),
        login: login(parts.login, options.login)?,
        sentinel_login: options.sentinel_login,
        db: db.unwrap_or(0),
        min_replicas: options.min_replicas.unwrap_or(0),
        ..NodeAddress::from_target(target)
    })
}

/// Who logs in, by what stands before the `@` and by the options.
fn login(before: &str, mut login: Login) -> Read<Login> {
    let (user, password) = before.split_once(':').unwrap_or((before, ""));
    if !user.is_empty() {
        put(&mut login.user, decode(user)?, "users")?;
    }
    if !password.is_empty() {
        put(&mut login.password, decode(password)?, "passwords")?;
    }
    Ok(login)
}

/// The hosts of a URL with several.
fn endpoints(hosts: &str, port: u16) -> Read<Vec<Endpoint>> {
    let mut all = Vec::new();
    for host in hosts.split([',', ';']) {
        let at = endpoint(host.trim_matches(is_padding), port)?;
        if all.contains(&at) {
            return Err("names a host twice".to_owned());
        }
        all.push(at);
    }
    Ok(all)
}

fn endpoint(text: &str, port: u16) -> Read<Endpoint> {
    if text.contains(is_separator) {
        return Err(
            "has a blank, comma or the like in its host: each node is a URL of its own, with its scheme".to_owned(),
        );
    }
    if text.contains('@') {
        return Err("has an @ in its host".to_owned());
    }
    if !text.starts_with('[') && text.matches(':').count() > 1 {
        return Err("has several colons in its host: an IPv6 address stands in [brackets], and behind a password there \
                    is an @".to_owned());
    }
    let url = Url::parse(&format!("redis://{text}")).map_err(|error| match error {
        ParseError::InvalidPort => {
            "has a port that is no number up to 65535, or a password without an @ behind it"
        }
        ParseError::EmptyHost => "names no host",
        _ => "has a host that is no name and no address",
    })?;
    let host = url.host_str().unwrap_or_default();
    let host = decode(host.trim_start_matches('[').trim_end_matches(']'))?;
    if host.is_empty() {
        return Err("names no host".to_owned());
    }
    let port = url.port().unwrap_or(port);
    if port == 0 {
        return Err("names port 0".to_owned());
    }
    // Where an encoded @ is in it, so is a password.
    if host.contains(|c: char| c.is_control() || "@/?#\"'`".contains(c)) {
        return Err(
            "has a letter in its host that no host has; the @ before it is not encoded".to_owned(),
        );
    }
    Ok(Endpoint { host, port })
}

fn decode(text: &str) -> Read<String> {
    if text.contains(char::is_control) {
        return Err("has a line break or another control character in it: was a password read with the end of its \
                    line?".to_owned());
    }
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| "is not UTF-8 once decoded; in a password write % as %25")?;
    Ok(decoded.into_owned())
}

/// What the options say.
#[derive(Default)]
struct Options {
    login: Login,
    sentinel_login: Login,
    db: Option<u32>,
    min_replicas: Option<u8>,
    tls_server_name: Option<String>,
    sentinel_tls_server_name: Option<String>,
    tls_check_hostname: Option<bool>,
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
    fn read(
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
    fn are_in(text: &str) -> bool {
        let mut options = text.split(['?', '&']).skip(1);
        options.any(|option| {
            option
                .split_once('=')
                .is_some_and(|(name, _)| subject(name).is_some())
        })
    }
}

/// Notes what an option says, which may be said twice if it is the same.
fn put<T: PartialEq>(place: &mut Option<T>, value: T, what: &str) -> Result<(), String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> NodeAddress {
        NodeAddress::parse("nodes[0]", text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn login(user: &str, password: &str) -> Login {
        Login {
            user: Some(user.to_owned()),
            password: Some(password.to_owned()),
        }
    }

    #[test]
    fn reads_every_scheme() {
        let cases = [
            ("redis://h", "redis://h:6379"),
            ("redis://u:p%40@h:7000/3", "redis://h:7000/3"),
            ("rediss://:secret@[::1]:7001", "rediss://[::1]:7001"),
            ("redis://h?min_replicas=1", "redis://h:6379"),
            (
                "unix:///run/valkey.sock?db=2",
                "unix:///run/valkey.sock?db=2",
            ),
            ("memory://", "memory://"),
            ("memory://a", "memory://a"),
            (
                "redis+sentinel://u:p@a,[::1]:7,b:26380/main?db=3&min_replicas=2&sentinel_password=s",
                "redis+sentinel://a:26379,[::1]:7,b:26380/main?db=3",
            ),
            ("rediss+sentinel://a/main", "rediss+sentinel://a:26379/main"),
            (
                "redis+cluster://u:p@a,b:7000/?min_replicas=1",
                "redis+cluster://a:6379,b:7000",
            ),
        ];
        for (text, shown) in cases {
            assert_eq!(read(text).to_string(), shown);
        }
    }

    #[test]
    fn finds_logins_and_options_where_each_scheme_has_them() {
        assert!(read("redis://u:p%40@h").login == login("u", "p@"));
        let socket = read("unix:///run/s.sock?user=u&password=p%26+%40&db=1");
        assert!(socket.login == login("u", "p&+@"));
        assert_eq!(socket.to_string(), "unix:///run/s.sock?db=1");
        let text =
            "redis+sentinel://u:p%2C@a,b/m?sentinel_user=x&sentinel_password=y&min_replicas=2";
        let group = read(text);
        assert!(group.login == login("u", "p,") && group.sentinel_login == login("x", "y"));
        assert_eq!((group.min_replicas, group.is_group()), (2, true));
        assert_eq!(read("redis://h?min_replicas=1").min_replicas, 1);
    }

    #[test]
    fn a_password_may_stand_there_as_it_is() {
        for password in [
            "a#b", "a/b", "a?b", "#", "/x?y#z", "12/3", "a@b/c", "a/b@c", "50%", "a b", "a:b",
            "[1]", "a,b;c", "\"",
        ] {
            for (before, after) in [
                ("redis://u:", "@h:1/2"),
                ("rediss://u:", "@[::1]?min_replicas=1"),
                ("redis+sentinel://u:", "@a,b/main"),
                ("redis+cluster://u:", "@a,b:1"),
                ("unix://u:", "@/run/s.sock"),
            ] {
                let raw = format!("{before}{password}{after}");
                assert!(read(&raw).login == login("u", password), "{raw}");
                let set = percent_encoding::NON_ALPHANUMERIC;
                let encoded = percent_encoding::utf8_percent_encode(password, set);
                let encoded = format!("{before}{encoded}{after}");
                assert!(read(&encoded) == read(&raw), "{raw}");
            }
        }
    }

    #[test]
    fn options_of_other_clients_mean_what_they_mean_there() {
        let cases = [
            ("redis://h?db=1", "redis://h/1"),
            ("redis://h/1?db=1", "redis://h/1"),
            ("redis://h/1/", "redis://h/1"),
            ("REDIS://h", "redis://h"),
            (" \u{feff}redis://h\n", "redis://h"),
            ("redis://h?username=u&password=p", "redis://u:p@h"),
            ("redis://h?family=0&protocol=3&client_name=x", "redis://h"),
            (
                "redis://h?lazyConnect=true&maxRetriesPerRequest=null",
                "redis://h",
            ),
            (
                "redis://h?decode_responses=True&max_connections=9",
                "redis://h",
            ),
            ("rediss://h?ssl_cert_reqs=required", "rediss://h"),
            (
                "rediss://h?ssl_cert_reqs=CERT_REQUIRED&tls=true",
                "rediss://h",
            ),
            (
                "redis://h?tls=false&minReplicas=2",
                "redis://h?min_replicas=2",
            ),
            (
                "unix://u:p@/run/s?db=1",
                "unix:///run/s?user=u&password=p&db=1",
            ),
            (
                "redis+sentinel://a;b/main/3",
                "redis+sentinel://a,b/main?db=3",
            ),
            ("redis+cluster://a, b/3", "redis+cluster://a,b?db=3"),
        ];
        for (other, own) in cases {
            assert!(read(other) == read(own), "{other}");
        }
    }

    #[test]
    fn refuses_what_it_cannot_use_without_repeating_secrets() {
        let cases = [
            "",
            "h:6379",
            "http://u:hunter2@h",
            "redis://",
            "redis://:hunter2@",
            "redis://h:0",
            "redis://h:99999",
            "redis://u:hunter2@h/x",
            "redis://h?min_replicas=hunter2",
            "redis://h?min_replicas=256",
            "redis://h#f",
            "unix://h/p",
            "unix://",
            "unix:///run/s.sock?secret=hunter2",
            "unix:///run/s.sock?db=hunter2",
            "redis://ho%0Ast",
            "memory://a\nb",
            "memory://a/b",
            "rediss:h",
            "redis+sentinel://u:hunter2@a,b",
            "redis+sentinel://u:hunter2@a,b/",
            "redis+sentinel://a,,b/main",
            "redis+sentinel://a,a:26379/main",
            "redis+sentinel:///main",
            "redis+sentinel://a:hunter2,b/main",
            "redis+sentinel://a/main?hunter2=1",
            "redis+sentinel://a/main?db=hunter2",
            "redis+sentinel://a/main#hunter2",
            "redis://u:hunter2",
            "redis://u:hunter2:6379",
            "redis://u:hunter2%40h:6379",
            "redis://hunter2%40h",
            "redis://u:hunter2\n@h",
            "redis://u:hunter2#%2F@h",
            "redis://hunter2/x@h",
            "redis://h:99999?password=hunter2@a",
            "redis+sentinel://:a/hunter2@h/m?sentinel_password=x@y/z",
            "redis+sentinel://u:12/hunter2@a",
            "redis://h/1?db=2",
            "redis://u:hunter2@h?password=other",
            "redis://h?sentinel_password=hunter2",
            "redis://h?min_replica=1",
            "redis://h?family=hunter2",
            "redis://h?key_prefix=a",
            "redis://h?socket_timeout=5",
            "redis://h?tls=true",
            "redis://h?ssl_cert_reqs=required",
            "rediss://h?ssl_cert_reqs=none",
            "rediss://h?ssl_ca_certs=/ca.pem",
            "rediss://h?rejectUnauthorized=false",
            "rediss://h?tls=false",
            "redis://a,b",
            "redis://a b",
            "redis://::1:6379",
            "redis://\"h",
            "NODES=redis://u:hunter2@h",
            "redis:\\/\\/h",
            "redis+cluster://u:hunter2@",
        ];
        for text in cases {
            let error = NodeAddress::parse("nodes[3]", text).expect_err(text);
            assert_eq!(error.field(), Some("nodes[3]"));
            assert!(!error.to_string().contains("hunter2"), "{error}");
            assert!(error.message().len() > 10, "{text}: {error}");
        }
    }
}
