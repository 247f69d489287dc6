//! Tickets, which transfer a held lock to another process, and their string encoding.
//!
//! A holder detaches its lock and sends the ticket along with a job. The worker adopts the ticket and becomes the
//! holder, so the lock is never free in between. Encoded tickets are stored in job queues and read by other Quorlock
//! versions, so the encoding must not change (`docs/internals/wire-format.md`).

use std::fmt;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::{Error, Result, TicketState};
use crate::types::keys::NAMES_MAX;
use crate::types::{FencingToken, Keys, Mode, OwnerToken, PERMITS_MAX, TicketId, Ttl};

/// The format tag of a mutex ticket.
const MUTEX_FORMAT: &str = "qlt1";
/// The format tag of all other tickets. This format has a field for the lock type.
const TYPED_FORMAT: &str = "qlt2";
/// The lock types of that format. Any other type comes from a newer version.
const TYPED_KINDS: [&str; 4] = ["multi", "semaphore", "rwlock", "once"];

/// The maximum length of an encoded ticket in bytes. Python and TypeScript repeat this number.
///
/// The longest ticket has 64 names of 1,024 bytes. Percent-encoding triples them, which makes less than 194 KiB in total.
const TICKET_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of fields in front of the checksum.
const FIELDS_MAX: usize = 8;

/// The tolerated difference between the clocks of a publisher and a worker.
const CLOCK_SKEW: Duration = Duration::from_secs(1);

const NOT_A_TICKET: &str =
    "is not a Quorlock ticket. Pass the encoded ticket, such as the string from ticket.encode()";

/// A credential that transfers a held lock to another process.
///
/// [`Guard::detach`](crate::Guard::detach) creates a ticket, and [`Client::adopt`](crate::Client::adopt) takes over its
/// lock. Use [`Ticket::encode`] to put the ticket into a job's payload.
///
/// Anyone who has the ticket can take the lock, so treat it like a password. `Debug` prints only the resource and the
/// ID.
///
/// ```
/// # use quorlock::{blocking::Client, Ticket};
/// # let client = Client::connect(["memory://ticket-doc"])?;
/// let guard = client.mutex("invoice:42").acquire(())?;
/// let text = guard.detach()?.encode();
/// let guard = client.adopt(&Ticket::decode(&text)?)?;
/// guard.complete()?;
/// # Ok::<(), quorlock::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Ticket {
    pub(crate) id: TicketId,
    pub(crate) name: String,
    pub(crate) kind: TicketKind,
    pub(crate) token: OwnerToken,
    pub(crate) ttl: Ttl,
    pub(crate) fence: Option<FencingToken>,
}

/// The type of lock that a ticket transfers.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum TicketKind {
    /// A mutex.
    Mutex,
    /// A multi-resource lock, with its names.
    Multi(Vec<String>),
    /// A semaphore, with its total number of permits and the slots that are held.
    Semaphore(u32, Vec<u32>),
    /// A read/write lock, held in this mode.
    RwLock(Mode),
    /// The mutex of a run-once job, with the job's retention in milliseconds.
    Once(u64),
}

impl Ticket {
    /// Creates a ticket for a lease that is about to be detached.
    pub(crate) fn new(
        id: TicketId,
        keys: &Keys,
        token: &OwnerToken,
        ttl: Ttl,
        fence: Option<FencingToken>,
    ) -> Self {
        Ticket {
            id,
            name: keys.name().to_owned(),
            kind: if keys.is_semaphore() {
                TicketKind::Semaphore(keys.total_permits(), keys.slots().to_vec())
            } else if keys.is_multi() {
                let names = keys.parts().iter().map(|part| part.name().to_owned());
                TicketKind::Multi(names.collect())
            } else {
                TicketKind::Mutex
            },
            token: token.clone(),
            ttl,
            fence,
        }
    }

    /// Turns this into a ticket for a read/write lock held in `mode`. `None` leaves the ticket unchanged.
    pub(crate) fn with_rwlock_mode(self, mode: Option<Mode>) -> Self {
        Ticket {
            kind: mode.map_or(self.kind, TicketKind::RwLock),
            ..self
        }
    }

    /// Turns this into a ticket for a run-once job with this retention. `None` leaves the ticket unchanged.
    pub(crate) fn with_once_retention(self, retention_ms: Option<u64>) -> Self {
        Ticket {
            kind: retention_ms.map_or(self.kind, TicketKind::Once),
            ..self
        }
    }

    /// Returns the retention of a run-once job in milliseconds, or `None` for other lock types.
    pub(crate) fn once_retention_ms(&self) -> Option<u64> {
        match self.kind {
            TicketKind::Once(retention_ms) => Some(retention_ms),
            _ => None,
        }
    }

    /// Returns true if the ticket is for a [`Once`](crate::Once) job. Its worker records the job's name as done.
    pub fn is_once(&self) -> bool {
        self.once_retention_ms().is_some()
    }

    /// Returns how long the ticket should at least stay valid after the Unix time `now_ms`, or `None` if it may have
    /// expired. If such a ticket is reported as expired, its wait in the job queue was not the cause.
    #[doc(hidden)]
    pub fn time_left(&self, now_ms: u64) -> Option<Duration> {
        let age = self.token.age(now_ms.saturating_mul(1000))?;
        let left = self.ttl().saturating_sub(age + CLOCK_SKEW);
        (!left.is_zero()).then_some(left)
    }

    /// Returns the mode of a read/write lock, or `None` for other lock types.
    pub(crate) fn mode(&self) -> Option<Mode> {
        match self.kind {
            TicketKind::RwLock(mode) => Some(mode),
            _ => None,
        }
    }

    /// Returns true if the lock can keep another job from running. A read lock cannot, so its tickets do not grow.
    pub(crate) fn excludes_copies(&self) -> bool {
        self.mode() != Some(Mode::Read)
    }

    /// Returns the keys of the ticket's lock under the key prefix `prefix`.
    pub(crate) fn keys(&self, prefix: &str) -> Result<Keys> {
        match &self.kind {
            TicketKind::Mutex | TicketKind::Once(_) => Keys::new(prefix, &self.name),
            TicketKind::RwLock(_) => Keys::rwlock(prefix, &self.name),
            TicketKind::Multi(names) => Keys::multi(prefix, names),
            TicketKind::Semaphore(limit, slots) => {
                let wanted = u32::try_from(slots.len()).unwrap_or(u32::MAX);
                Ok(Keys::semaphore(prefix, &self.name, *limit, wanted)?.with_slots(slots))
            }
        }
    }

    /// Returns the name of the lock. The names of a multi-resource lock are joined by commas.
    pub fn resource(&self) -> &str {
        &self.name
    }

    /// Returns how long another process has to take over the lock with this ticket, measured from the ticket's
    /// creation.
    pub fn ttl(&self) -> Duration {
        self.ttl.as_duration()
    }

    /// Returns the fencing token that the lock had when this ticket was created, or `None` if the lock had no token.
    /// The process that takes over the lock with this ticket gets a new, larger token.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fence
    }

    /// Returns the ticket's ID. It is safe to log, and is the same for every delivery of the ticket.
    pub fn id(&self) -> &str {
        &self.id.0
    }

    /// Encodes the ticket as printable ASCII without spaces or quotes. Treat the result like a password.
    ///
    /// A mutex ticket has the form `qlt1:<id>:<ttl_ms>:<fence or 0>:<token>:<name>:<checksum>`. Other tickets start
    /// with `qlt2` and have `<kind>:<names>:<numbers>` in place of `<name>`. Names and the token are percent-encoded.
    pub fn encode(&self) -> String {
        let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let (tag, target) = match &self.kind {
            TicketKind::Mutex => (MUTEX_FORMAT, encoded(&self.name)),
            TicketKind::RwLock(mode) => {
                let target = format!("rwlock:{}:{}", encoded(&self.name), mode.name());
                (TYPED_FORMAT, target)
            }
            TicketKind::Once(retention_ms) => {
                let target = format!("once:{}:{retention_ms}", encoded(&self.name));
                (TYPED_FORMAT, target)
            }
            TicketKind::Multi(names) => {
                let names: Vec<String> = names.iter().map(|name| encoded(name)).collect();
                (TYPED_FORMAT, format!("multi:{}:", names.join(",")))
            }
            TicketKind::Semaphore(limit, slots) => {
                let numbers = [limit].into_iter().chain(slots).map(u32::to_string);
                let numbers: Vec<String> = numbers.collect();
                let numbers = numbers.join(",");
                (
                    TYPED_FORMAT,
                    format!("semaphore:{}:{numbers}", encoded(&self.name)),
                )
            }
        };
        let body = format!(
            "{tag}:{}:{}:{}:{}:{target}",
            self.id.0,
            self.ttl.as_millis(),
            self.fence.map_or(0, FencingToken::get),
            encoded(self.token.expose()),
        );
        format!("{body}:{}", checksum(&body))
    }

    /// Parses a string that [`Ticket::encode`] returned.
    ///
    /// # Errors
    ///
    /// Returns an `InvalidArgument` error if the string is not a valid ticket or is longer than 256 KiB. The message
    /// never contains the string. If a newer Quorlock version created the ticket, [`Error::ticket_state`] is
    /// [`TicketState::Newer`], and an upgraded process can still adopt it.
    pub fn decode(text: &str) -> Result<Self> {
        let invalid = |message: &'static str| Error::invalid("ticket", message);
        let corrupted = |problem: &'static str| {
            let message =
                format!("is corrupted: it {problem}. Pass the original ticket, unchanged");
            Error::invalid("ticket", message)
        };
        let newer = || {
            invalid("was made by a newer version of Quorlock. Upgrade Quorlock in this process")
                .with_ticket_state(TicketState::Newer)
        };
        if text.len() > TICKET_BYTES_MAX {
            // A newer format may have a higher limit. The bindings pass only the start of an oversized string.
            return Err(match text.split_once(':') {
                Some((tag, _)) if is_newer_tag(tag) => newer(),
                _ => invalid(
                    "is longer than 256 KiB, the limit for a ticket. Pass only the encoded ticket",
                ),
            });
        }
        if text.trim() != text && Ticket::decode(text.trim()).is_ok() {
            return Err(invalid("has leading or trailing whitespace; trim it first"));
        }
        let (body, sum) = text.rsplit_once(':').ok_or_else(|| invalid(NOT_A_TICKET))?;
        let fields: Vec<&str> = body.splitn(FIELDS_MAX + 1, ':').collect();
        match fields.first() {
            Some(&(MUTEX_FORMAT | TYPED_FORMAT)) => {}
            Some(tag) if is_newer_tag(tag) => return Err(newer()),
            _ => return Err(invalid(NOT_A_TICKET)),
        }
        if sum != checksum(body) {
            return Err(invalid(
                "is truncated or corrupted: its checksum does not match",
            ));
        }
        let [tag, id, ttl_ms, fence, token, ref target @ ..] = fields[..] else {
            return Err(corrupted("has the wrong number of fields"));
        };
        if id.len() != 24 || !id.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(corrupted("has no valid id"));
        }
        let decode_field = |field: &str| {
            percent_decode_str(field)
                .decode_utf8()
                .map(|text| text.into_owned())
        };
        let number = |field: &str| {
            field
                .parse::<u64>()
                .map_err(|_| corrupted("has a field that is not a number"))
        };
        let token = decode_field(token)
            .ok()
            .and_then(|token| OwnerToken::parse(&token));
        let fence = number(fence)?;
        let decode_name = |field: &str| {
            decode_field(field).map_err(|_| corrupted("has a name that is not UTF-8"))
        };
        let (name, kind) = match (tag, target) {
            (MUTEX_FORMAT, [name]) => (decode_name(name)?, TicketKind::Mutex),
            (TYPED_FORMAT, ["multi", names, ""]) => {
                if names.split(',').nth(NAMES_MAX).is_some() {
                    return Err(corrupted("has too many names"));
                }
                let names = names
                    .split(',')
                    .map(decode_name)
                    .collect::<Result<Vec<_>>>()?;
                (names.join(", "), TicketKind::Multi(names))
            }
            (TYPED_FORMAT, ["rwlock", name, mode]) => {
                let mode = Mode::ALL.into_iter().find(|one| one.name() == *mode);
                let mode = mode.ok_or_else(|| corrupted("has no valid lock mode"))?;
                (decode_name(name)?, TicketKind::RwLock(mode))
            }
            (TYPED_FORMAT, ["semaphore", name, numbers]) => {
                let numbers = numbers.split(',').map(|number| number.parse::<u32>());
                let numbers = numbers.collect::<Result<Vec<_>, _>>();
                let numbers = numbers.map_err(|_| corrupted("has a field that is not a number"))?;
                let kind = parse_semaphore(&numbers)
                    .ok_or_else(|| corrupted("has no valid semaphore permits"))?;
                (decode_name(name)?, kind)
            }
            (TYPED_FORMAT, ["once", name, retention_ms]) => {
                (decode_name(name)?, TicketKind::Once(number(retention_ms)?))
            }
            (TYPED_FORMAT, [kind, ..]) if !TYPED_KINDS.contains(kind) => return Err(newer()),
            _ => return Err(corrupted("has the wrong number of fields")),
        };
        Ok(Ticket {
            id: TicketId(id.to_owned()),
            name,
            kind,
            token: token.ok_or_else(|| corrupted("has no valid owner"))?,
            ttl: Ttl::from_millis(number(ttl_ms)?)
                .map_err(|_| corrupted("has an out-of-range TTL"))?,
            fence: if fence == 0 {
                None
            } else {
                Some(
                    FencingToken::new(fence)
                        .ok_or_else(|| corrupted("has an out-of-range fencing token"))?,
                )
            },
        })
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Ticket {{ resource: {:?}, id: {:?}, .. }}",
            self.name, self.id.0
        )
    }
}

/// Returns true for the format tag of a newer version: `qlt` followed by an unknown number.
fn is_newer_tag(tag: &str) -> bool {
    let number = tag.strip_prefix("qlt").unwrap_or_default();
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    is_number && ![MUTEX_FORMAT, TYPED_FORMAT].contains(&tag)
}

/// Parses a semaphore's limit followed by its slot numbers. Returns `None` if one is out of range or a slot repeats.
fn parse_semaphore(numbers: &[u32]) -> Option<TicketKind> {
    let (&limit, slots) = numbers.split_first()?;
    let is_unique = |(index, slot): (usize, &u32)| !slots[..index].contains(slot);
    // The search for a repeated slot is quadratic, so it comes last. It then stops within `PERMITS_MAX` slots.
    let is_valid = limit <= PERMITS_MAX
        && slots.iter().all(|&slot| slot < limit)
        && slots.iter().enumerate().all(is_unique);
    (is_valid && !slots.is_empty()).then(|| TicketKind::Semaphore(limit, slots.to_vec()))
}

/// Returns eight hex digits that detect truncation, for example by a job queue. They do not prevent forgery.
fn checksum(body: &str) -> String {
    sha1_smol::Sha1::from(body).hexdigest()[..8].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::excerpt;
    use crate::types::KEY_BYTES_MAX;
    use crate::types::token::LABEL_BYTES_MAX;

    fn tickets() -> [Ticket; 5] {
        let names = vec!["in:voice/ü".to_owned(), "b,c".to_owned()];
        let multi = Ticket {
            name: names.join(", "),
            kind: TicketKind::Multi(names),
            ..ticket()
        };
        let semaphore = Ticket {
            kind: TicketKind::Semaphore(10, vec![9, 0, 3]),
            ..ticket()
        };
        let rwlock = ticket().with_rwlock_mode(Some(Mode::Upgradeable));
        let once = ticket().with_once_retention(Some(60_000));
        [ticket(), multi, semaphore, rwlock, once]
    }

    fn ticket() -> Ticket {
        let token = "q1.0123456789abcdef0123456789abcdef01234567.host/1/rust/a:b c";
        Ticket {
            id: TicketId("0123456789abcdef01234567".into()),
            name: "in:voice/ü".into(),
            kind: TicketKind::Mutex,
            token: OwnerToken::parse(token).expect("well formed"),
            ttl: Ttl::from_millis(30_000).expect("in bounds"),
            fence: FencingToken::new(1_795_000_000_000_000),
        }
    }

    #[test]
    fn survives_its_text() {
        for ticket in tickets() {
            let text = ticket.encode();
            assert!(text.bytes().all(|byte| byte.is_ascii_graphic()));
            assert!(Ticket::decode(&text).expect("own text") == ticket, "{text}");
        }
    }

    #[test]
    fn slots_that_do_not_fit_are_refused() {
        for numbers in ["", "3", "3,3", "3,1,1", "1001,1", "0,0", "3,-1"] {
            let text = tickets()[2].encode();
            let body = text.rsplit_once(':').expect("a checksum").0;
            let body = body.replace("10,9,0,3", numbers);
            let error = Ticket::decode(&format!("{body}:{}", checksum(&body)));
            assert_eq!(error.expect_err(numbers).field(), Some("ticket"));
        }
    }

    #[test]
    fn what_a_newer_version_has_made_is_told_from_what_nobody_has() {
        let text = ticket().encode();
        let state = |tag: &str| {
            let error = Ticket::decode(&text.replace("qlt1:", tag)).expect_err(tag);
            assert_eq!(error.field(), Some("ticket"));
            error.ticket_state()
        };
        assert_eq!(state("qlt3:"), Some(TicketState::Newer));
        assert_eq!(state("qlt10:"), Some(TicketState::Newer));
        for tag in ["qlt:", "qltx:", "qlt2x:", "abc3:"] {
            assert_eq!(state(tag), None, "{tag}");
        }
        assert_eq!(state("qlt2:"), None, "it was changed");
    }

    #[test]
    fn the_longest_ticket_is_within_the_limit() {
        let name = |last: u8| format!("{}{}", "ü".repeat(511), char::from(last));
        let names: Vec<String> = (0xc0..=0xff).map(name).collect();
        assert_eq!((names.len(), names[0].len()), (NAMES_MAX, KEY_BYTES_MAX));
        let keys = Keys::multi("", &names).expect("the most and longest names");
        let token = format!("q1.{}.{}", "0".repeat(40), "/".repeat(LABEL_BYTES_MAX));
        let token = OwnerToken::parse(&token).expect("well formed");
        let longest = Ticket::new(ticket().id, &keys, &token, ticket().ttl, ticket().fence);
        let text = longest.encode();
        assert!((192 * 1024..194 * 1024).contains(&text.len()));
        assert!(Ticket::decode(&text).expect("own text") == longest);
    }

    #[test]
    fn an_oversized_ticket_is_rejected_by_its_length_and_tag() {
        let decode = |start: &str, bytes: usize| {
            let text = start.to_owned() + &":".repeat(bytes - start.len());
            let error = Ticket::decode(&text).expect_err(start);
            assert_eq!(error.code(), "QUORLOCK_INVALID_ARGUMENT");
            assert_eq!(error.field(), Some("ticket"));
            (error.message().contains("256 KiB"), error.ticket_state())
        };
        for start in ["", "qlt1", "qlt2"] {
            assert_eq!(decode(start, TICKET_BYTES_MAX), (false, None));
            assert_eq!(decode(start, TICKET_BYTES_MAX + 1), (true, None));
        }
        let newer = (false, Some(TicketState::Newer));
        assert_eq!(decode("qlt3", TICKET_BYTES_MAX + 1), newer);
        assert!(Ticket::decode(&"請".repeat(TICKET_BYTES_MAX)).is_err());
    }

    #[test]
    fn surplus_names_and_fields_are_rejected() {
        let decode = |target: String| {
            let text = tickets()[1].encode();
            let body = text.split_once("multi:").expect("a kind").0.to_owned() + &target;
            Ticket::decode(&format!("{body}:{}", checksum(&body)))
        };
        let multi = |names| decode(format!("multi:{}:", vec!["a"; names].join(",")));
        assert!(multi(NAMES_MAX).is_ok() && multi(NAMES_MAX + 1).is_err());
        let state = |target: &str| decode(target.into()).expect_err(target).ticket_state();
        assert_eq!(state("multi:a,b::::"), None);
        assert_eq!(state("latch:a,b::::"), Some(TicketState::Newer));
    }

    #[test]
    fn an_excerpt_of_a_ticket_ends_before_its_secret() {
        let shortest_header = Ticket {
            name: "ü".repeat(512),
            ttl: Ttl::from_millis(10).expect("in bounds"),
            fence: None,
            ..ticket()
        };
        assert!(excerpt(&shortest_header.encode()).ends_with(":q1%2E..."));
    }

    #[test]
    fn debug_holds_no_token() {
        let shown = format!("{:?}", ticket());
        assert!(
            !shown.contains("0123456789abcdef0123456789abcdef01234567"),
            "{shown}"
        );
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_refused() {
        for text in tickets().map(|ticket| ticket.encode()) {
            for end in 0..text.len() {
                assert!(Ticket::decode(&text[..end]).is_err(), "cut at {end}");
            }
            for index in 0..text.len() {
                let mut bytes = text.clone().into_bytes();
                bytes[index] = if bytes[index] == b'z' { b'y' } else { b'z' };
                let changed = String::from_utf8(bytes).expect("ascii");
                assert!(Ticket::decode(&changed).is_err(), "changed at {index}");
            }
        }
    }
}
