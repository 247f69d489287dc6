//! What a connection logs in with and shows of itself, as it is when the connection is made: as the URL and the
//! options say, read anew from files, or asked for.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use crate::config::{
    Credentials, CredentialsRequest, Login, NodeAddress, Provider, Sources, TlsSettings,
};
use crate::error::{Error, Fault, FaultClass, Result};
use crate::node::aside;
use crate::node::redis::RedisSettings;
use crate::node::redis::owner::Plan;
use crate::node::redis::tls::{Tls, check_tls, preload};

/// So long may whoever is asked for credentials take: a service that gives tokens can be slow to wake.
const ASKED_MAX: Duration = Duration::from_secs(10);

/// After so long without an answer it is asked once more, beside the first time.
const ASK_AGAIN: Duration = Duration::from_secs(3);

/// The pause after the first call that gave nothing, and the longest after more of them.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A login that has never worked may be one that is being written for so long.
const WRITTEN_WITHIN: Duration = Duration::from_secs(1);

/// Stack of a thread that reads files.
const STACK_BYTES: usize = 256 * 1024;

/// The options of TLS that a file can stand for, and those that name it.
const PEM_FILES: [(&str, &str); 3] = [
    ("tls_ca_pem", "tls_ca_file"),
    ("tls_cert_pem", "tls_cert_file"),
    ("tls_key_pem", "tls_key_file"),
];

/// What one connection has.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) login: Login,
    /// Nothing where the address asks for no TLS.
    pub(super) tls: Option<Tls>,
    /// When the login runs out.
    pub(super) until: Option<Instant>,
}

impl Identity {
    fn new(
        login: Login,
        address: &NodeAddress,
        settings: &RedisSettings,
        tls: &TlsSettings,
    ) -> Result<Self, Fault> {
        let tls = address.target.is_tls().then(|| {
            let mut hosts = address.target.hosts();
            hosts.extend(settings.shard.iter().flat_map(|shard| shard.hosts.to_vec()));
            // An explicit name is the only one that a certificate is checked against.
            if address.tls_server_name.is_some() || address.sentinel_tls_server_name.is_some() {
                hosts.clear();
            }
            Tls::new(tls, &settings.sources.machine, &hosts)
        });
        let tls = tls.transpose()?;
        Ok(Identity {
            login,
            tls,
            until: None,
        })
    }

    /// As the URL and the options say, once and for all.
    pub(super) fn fixed(address: &NodeAddress, settings: &RedisSettings) -> Result<Self, Fault> {
        Identity::new(address.login.clone(), address, settings, &settings.tls)
    }
}

impl Plan {
    /// What a connection to the server at `address` has that is made now.
    pub(super) async fn identity(&self, address: &NodeAddress) -> Result<Identity, Fault> {
        let sources = &self.settings.sources;
        if sources.is_empty() {
            return self.identity.clone();
        }
        let (mut login, mut tls) = (address.login.clone(), self.settings.tls.clone());
        if !sources.files.is_empty() {
            let (mut read, files) = ((login, tls), sources.clone());
            let reading = aside("quorlock-files", STACK_BYTES, move || {
                fill_in(&files, &mut read.0, &mut read.1).map(|()| read)
            });
            let late = || unfit("the files of logins and certificates cannot be read in time");
            let read = timeout(self.settings.connect_timeout, reading).await;
            let read = read.ok().flatten().ok_or_else(late)?;
            (login, tls) = read.map_err(|error| unfit(error.to_string()))?;
        }
        let Some(provider) = &sources.credentials else {
            return Identity::new(login, address, &self.settings, &tls);
        };
        sleep(self.logins.pause()).await;
        let asked = Instant::now();
        let request = CredentialsRequest::new(address.to_string(), self.logins.was_refused());
        let given = timeout(ASKED_MAX, ask(provider, &request)).await;
        let is_given = matches!(&given, Ok(Some(given)) if given.missing.is_none());
        self.logins.note_asked(is_given);
        let given = match given {
            Ok(Some(given)) => given,
            Ok(None) => {
                return Err(unfit(
                    "credentials: none were given: the function failed, or has none now",
                ));
            }
            Err(_) => return Err(unfit("credentials: no answer in 10 s")),
        };
        if let Some(why) = given.missing {
            return Err(unfit(format!("credentials: {why}")));
        }
        if given.login.password.as_deref() == Some("") {
            return Err(unfit("credentials: an empty password was given"));
        }
        if given.login.password.is_none() && given.identity.is_none() {
            return Err(unfit(
                "credentials: neither password nor certificate was given",
            ));
        }
        login.user = given.login.user.or(login.user);
        login.password = given.login.password.or(login.password);
        if let Some((cert, key)) = given.identity {
            (tls.cert_pem, tls.key_pem) = (Some(cert), Some(key));
            check_tls(&tls).map_err(|error| unfit(format!("credentials: {error}")))?;
        }
        Ok(Identity {
            until: given.valid_for.and_then(|time| asked.checked_add(time)),
            ..Identity::new(login, address, &self.settings, &tls)?
        })
    }
}

/// Asks once more beside a call that hangs: the next may answer at once, and locks run out meanwhile.
async fn ask(provider: &Provider, request: &CredentialsRequest) -> Option<Credentials> {
    let mut calls = FuturesUnordered::new();
    loop {
        calls.push(provider.ask(request.clone()));
        tokio::select! {
            biased;
            Some(given) = calls.next() => return given,
            () = sleep(ASK_AGAIN) => {}
        }
    }
}

/// The fault of a node whose login or certificate cannot be had for now.
fn unfit(why: impl Into<std::borrow::Cow<'static, str>>) -> Fault {
    Fault::refused(FaultClass::Operator, why)
}

/// Checks logins and certificates without connecting, and reads each file for the first time; the error names the
/// option that is wrong.
pub fn check_identity(
    sources: &mut Sources,
    tls: &TlsSettings,
    nodes: &[NodeAddress],
) -> Result<()> {
    let twice =
        |option: &str, other: &str| Error::config(option, format!("give it or {other}, not both"));
    for (pem, file) in PEM_FILES {
        let is_there = match pem {
            "tls_ca_pem" => tls.ca_pem.is_some(),
            "tls_cert_pem" => tls.cert_pem.is_some(),
            _ => tls.key_pem.is_some(),
        };
        if is_there && sources.file(file).is_some() {
            return Err(twice(file, pem));
        }
    }
    for file in ["user_file", "password_file"] {
        if sources.credentials.is_some() && sources.file(file).is_some() {
            return Err(twice("credentials", file));
        }
    }
    check_urls(sources, nodes)?;
    if tls.verify && nodes.iter().any(|node| node.target.is_tls()) {
        preload(&sources.machine);
    }
    for file in &mut sources.files {
        file.open()?;
    }
    let (mut login, mut tls) = (Login::default(), tls.clone());
    fill_in(sources, &mut login, &mut tls)
}

/// An error where the URL of a node names a login that an option stands for.
pub fn check_urls(sources: &Sources, nodes: &[NodeAddress]) -> Result<()> {
    let password = match sources.credentials {
        Some(_) => Some("credentials"),
        None => sources.file("password_file").map(|file| file.option),
    };
    let user = sources.file("user_file").map(|file| file.option);
    for node in nodes {
        let of_url = [
            (password, node.login.password.is_some(), "a password"),
            (user, node.login.user.is_some(), "a user"),
        ];
        for (option, is_named, what) in of_url {
            if let Some(option) = option.filter(|_| is_named) {
                let address = node.to_string();
                let why =
                    format!("the URL of {address:?} names {what}, too: take one of them away");
                return Err(Error::config(option, why));
            }
        }
    }
    Ok(())
}

/// Puts in what the files say now.
fn fill_in(sources: &Sources, login: &mut Login, tls: &mut TlsSettings) -> Result<()> {
    if let Some(file) = sources.file("user_file") {
        login.user = Some(file.line()?);
    }
    if let Some(file) = sources.file("password_file") {
        login.password = Some(file.line()?);
    }
    let places = [&mut tls.ca_pem, &mut tls.cert_pem, &mut tls.key_pem];
    for (place, (_, option)) in places.into_iter().zip(PEM_FILES) {
        if let Some(file) = sources.file(option) {
            *place = Some(file.text()?);
        }
    }
    check_tls(tls).map_err(|error| in_files(sources, error))
}

/// An error over a text in PEM in the words of whoever named a file instead.
fn in_files(sources: &Sources, error: Error) -> Error {
    let is_named = |option| sources.file(option).is_some();
    // Where one of the two is missing, the other one tells how the user names them.
    let is_pair = is_named("tls_cert_file") || is_named("tls_key_file");
    let mut message = error.message().to_owned();
    for (pem, file) in PEM_FILES.into_iter().filter(|(_, file)| is_named(file)) {
        message = message.replace(pem, file);
    }
    let field = error.field().unwrap_or_default();
    match PEM_FILES.iter().find(|(pem, _)| *pem == field) {
        Some((_, option)) => match sources.file(option) {
            Some(file) => file.wrong(&message),
            None if is_pair && *option != "tls_ca_file" => Error::config(*option, message),
            None => Error::config(field, message),
        },
        None => error,
    }
}

/// What became of the logins at one node.
#[derive(Default)]
pub(super) struct Logins(Mutex<Record>);

#[derive(Default)]
struct Record {
    /// Since when all were refused.
    refused_since: Option<Instant>,
    /// One was taken once.
    has_worked: bool,
    /// How often in a row nobody gave any.
    missing: u32,
}

impl Logins {
    fn was_refused(&self) -> bool {
        self.record(|record| record.refused_since.is_some())
    }

    /// How long to leave alone who gave no credentials: each call may be a command, or a request that costs.
    fn pause(&self) -> Duration {
        let missing = self.record(|record| record.missing);
        let pause = PAUSE_MIN * 2u32.saturating_pow(missing.saturating_sub(1).min(8));
        if missing == 0 {
            Duration::ZERO
        } else {
            pause.min(PAUSE_MAX)
        }
    }

    /// Takes note of a call for credentials.
    fn note_asked(&self, is_given: bool) {
        self.record(|record| record.missing = if is_given { 0 } else { record.missing + 1 });
    }

    fn record<T>(&self, with: impl FnOnce(&mut Record) -> T) -> T {
        with(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Takes note of how a login ended. One that comes from where it changes may be another the next time, and then
    /// its refusal is no reason to give up.
    pub(super) fn judge<T>(&self, ended: Result<T, Fault>, sources: &Sources) -> Result<T, Fault> {
        let Err(fault) = ended else {
            self.record(|record| {
                *record = Record {
                    refused_since: None,
                    has_worked: true,
                    missing: 0,
                }
            });
            return ended;
        };
        if fault.class != FaultClass::Permission || !sources.change_logins() {
            return Err(fault);
        }
        let may_change = self.record(|record| {
            let since = record.refused_since.get_or_insert_with(Instant::now);
            record.has_worked || since.elapsed() < WRITTEN_WITHIN
        });
        let class = if may_change {
            FaultClass::Transient
        } else {
            fault.class
        };
        Err(Fault { class, ..fault })
    }
}
