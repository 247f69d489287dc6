//! One simulated server: the embedded server's data, and the scripts that run on it, behind a clock that drifts.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use quorlock::Fault;
use quorlock::testing::node::{LiveLock, MemoryStore, VoteStatus};
use quorlock::testing::protocol::{
    Capabilities, ClientId, Command, Encoded, Marker, MarkerOp, MarkerUpdate, Reply, Request,
    RespValue, Script, parse,
};
use quorlock::testing::types::{InjectedBug, InjectedBugs, Ttl};

use crate::clock::Pace;
use crate::net::calendar::Arrival;
use crate::plan::{Plan, Version};

/// Tells a client's waiter that it is called; false where the client is gone.
type Publish<'a> = &'a mut dyn FnMut(&ClientId, u64) -> bool;

/// Whether a server serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// It serves.
    Up,
    /// It is stopped: what arrives waits.
    Hung,
    /// It is not there: what arrives is lost.
    Down,
}

/// What a server has left when it comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept {
    /// All of it.
    All,
    /// What it had when it last saved.
    Saved,
    /// Nothing.
    Nothing,
}

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) pace: Arc<Pace>,
    pub(crate) health: Health,
    /// What arrived while it hung.
    pub(crate) inbox: Vec<Arrival>,
    store: MemoryStore,
    /// What was on its disk when it last saved.
    saved: MemoryStore,
    /// Counts its runs.
    run: u64,
    /// True where it keeps all that it acknowledged.
    keeps: bool,
    /// It does not tell one run from the next.
    nameless: bool,
    bug: Option<InjectedBug>,
}

impl Server {
    pub(crate) fn new(pace: Arc<Pace>, plan: &Plan, bug: Option<InjectedBug>) -> Self {
        let planted = bug.map_or_else(InjectedBugs::default, InjectedBugs::one);
        Server {
            pace,
            health: Health::Up,
            inbox: Vec::new(),
            store: MemoryStore::with_bugs(planted.clone()),
            saved: MemoryStore::with_bugs(planted),
            run: 0,
            keeps: plan.keeps,
            nameless: plan.nameless,
            bug,
        }
    }

    /// Runs a command that arrives at `at`, all its lines at once; wake-ups go to `publish`.
    pub(crate) fn run(
        &mut self,
        at: u64,
        arrival: &Arrival,
        publish: Publish<'_>,
    ) -> Result<Reply, Fault> {
        let lines = 0..arrival.speech.frames().len();
        let said = lines.map(|line| self.run_line(at, &arrival.speech, line, publish));
        let said: Vec<_> = said.collect();
        parse(&arrival.command, &arrival.can, said)
    }

    /// Runs one line of a command.
    pub(crate) fn run_line(
        &mut self,
        at: u64,
        speech: &Encoded,
        line: usize,
        publish: Publish<'_>,
    ) -> RespValue {
        let now = self.pace.server_micros(at);
        let line = speech.frames().nth(line).expect("it was sent");
        self.store.run_frame(now, speech, line, publish)
    }

    /// Runs a command of a process that is not simulated.
    pub(crate) fn run_alone(&mut self, at: u64, command: &Command) -> Result<Reply, Fault> {
        let now = self.pace.server_micros(at);
        run_on(&mut self.store, now, command.clone())
    }

    /// What its clock says.
    pub(crate) fn clock_micros(&self, at: u64) -> u64 {
        self.pace.server_micros(at)
    }

    /// Sets a string key as another program would, or deletes the key if `value` is empty.
    pub(crate) fn overwrite(&mut self, at: u64, key: &str, value: &str) {
        let (now, ttl_ms) = (self.pace.server_micros(at), value.is_empty().then_some(0));
        self.store.set_foreign(now, key, value.as_bytes(), ttl_ms);
    }

    /// Loses all data.
    pub(crate) fn wipe(&mut self) {
        self.store.wipe();
    }

    /// Writes its data to its disk.
    pub(crate) fn save(&mut self) {
        self.saved = self.store.clone();
    }

    /// Goes on as another run of the server, with what it kept.
    pub(crate) fn restart(&mut self, kept: Kept) {
        self.run += 1;
        match kept {
            Kept::All => {}
            Kept::Saved => self.store = self.saved.clone(),
            Kept::Nothing => {
                self.store.wipe();
                self.saved.wipe();
            }
        }
    }

    /// Keeps the marker for a client whose wall clock shows `wall_micros`. Gives where the node stands.
    pub(crate) fn mark(
        &mut self,
        at: u64,
        mark: &MarkerUpdate,
        wall_micros: u64,
        version: Version,
    ) -> VoteStatus {
        let told = self.run_mark(at, mark, (self.run, true), wall_micros, version);
        match told {
            Ok(Reply::Marker(marker)) => VoteStatus::Marked(Arc::from(marker)),
            _ => VoteStatus::Unguarded,
        }
    }

    /// Runs a mark of a connection that was made to the run numbered `run`, and perhaps goes to another by now.
    pub(crate) fn run_mark(
        &mut self,
        at: u64,
        mark: &MarkerUpdate,
        (run, is_certain): (u64, bool),
        wall_micros: u64,
        version: Version,
    ) -> Result<Reply, Fault> {
        let now = match self.bug {
            Some(InjectedBug::VotesByClientClock) => wall_micros,
            _ => self.pace.server_micros(at),
        };
        let knows = self.bug != Some(InjectedBug::MarkerOfAnyRun) && !self.nameless;
        let mark = MarkerUpdate {
            run: knows.then(|| run.to_string().into()),
            compares_run: is_certain,
            is_durable: is_certain.then_some(self.keeps),
            ..mark.clone()
        };
        match version {
            Version::This => run_on(&mut self.store, now, Command::Marker(mark)),
            Version::First => run_first(&mut self.store, now, &Command::Marker(mark)),
        }
    }

    /// The longest ttl that its marker knows of.
    pub(crate) fn longest_ttl_ms(&self, at: u64, key: &str) -> u64 {
        self.look(at, key).map_or(0, |marker| marker.ttl_max_ms)
    }

    /// True where it tells that it is not the run numbered `run`.
    pub(crate) fn is_other_than(&self, run: u64) -> bool {
        self.run != run && !self.nameless && self.bug != Some(InjectedBug::VoteOfAnyRun)
    }

    /// Which run of the server this is.
    pub(crate) fn run_number(&self) -> u64 {
        self.run
    }

    /// True where it remembers that the cluster was in use.
    pub(crate) fn remembers(&self, at: u64, key: &str) -> bool {
        let marker = self.look(at, key);
        marker.is_some_and(|marker| !marker.state.is_blank())
    }

    /// Its marker, of which nothing is changed.
    fn look(&self, at: u64, key: &str) -> Option<Marker> {
        let mut look = self.store.clone();
        let mark = MarkerUpdate {
            key: key.into(),
            op: MarkerOp::Refresh,
            ttl: Ttl::MIN,
            ttl_max: Ttl::MIN,
            fresh_id: String::new(),
            run: None,
            compares_run: true,
            is_durable: None,
            promotion: None,
            reader: None,
        };
        let told = run_on(
            &mut look,
            self.pace.server_micros(at),
            Command::Marker(mark),
        );
        match told {
            Ok(Reply::Marker(marker)) => Some(*marker),
            _ => None,
        }
    }

    /// Returns all keys with their values.
    pub(crate) fn contents(&self, at: u64) -> BTreeMap<String, String> {
        self.store.contents(self.pace.server_micros(at))
    }

    /// The lock keys that live.
    pub(crate) fn locks(&self, at: u64) -> Vec<LiveLock> {
        self.store.dump(self.pace.server_micros(at))
    }
}

/// What whoever may use scripts can do.
const ABLE: Capabilities = Capabilities {
    scripts: true,
    time: true,
    fencing: true,
    queue: true,
    publish: true,
    wake: true,
    dedicated_subscriber: false,
    plain: false,
    set_nx_get: true,
    msetex: false,
    pexpire_gt: false,
    mget_in_scripts: false,
    compare_delete: None,
    sharded: false,
    hides_failovers: false,
    guarded_for_sentinel_acl: false,
};

/// Runs a command by script, with everybody on their channels.
fn run_on(store: &mut MemoryStore, now_micros: u64, command: Command) -> Result<Reply, Fault> {
    store.run(now_micros, &Request::from(command), &ABLE, &mut |_, _| true)
}

/// The script by which clients of the first release keep the marker.
static FIRST_MARKER: LazyLock<Script> =
    LazyLock::new(|| Script::new("first_marker.lua", include_str!("first_marker.lua")));

/// Keeps the marker as the first release does: with the same words, of which it reads the first seven.
fn run_first(store: &mut MemoryStore, now_micros: u64, mark: &Command) -> Result<Reply, Fault> {
    let speech = Request::from(mark.clone()).encode(&ABLE, Encoded::clone)?;
    let mut line = speech.frames().next().expect("it is one call");
    line.script = Some(&FIRST_MARKER);
    let mut said = store.run_frame(now_micros, &speech, line, &mut |_, _| true);
    if let RespValue::List(list) = &mut said {
        let ttl = list[3].clone();
        list.extend([RespValue::Bytes(b"-".to_vec()), RespValue::Int(0), ttl]);
    }
    parse(mark, &ABLE, [said])
}
