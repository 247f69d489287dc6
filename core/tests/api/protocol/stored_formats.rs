//! `tests/vectors/formats.json` pins what stands on servers and in queues without a number of its own: every release
//! has to find there what the ones before it wrote.
//!
//! `QUORLOCK_BLESS=1` fills in new rows. A row that is there already never changes: `docs/internals/wire-format.md` says how a
//! format is changed.

use std::time::Duration;

use quorlock::Ticket;
use quorlock::testing::config::NodeAddress;
use quorlock::testing::node::MemoryStore;
use quorlock::testing::protocol::{
    Capabilities, Claim, ClientId, Command, ExpiryAction, HistoryChange, JobMark, MarkerOp,
    MarkerUpdate, QueuePosition, Release, Reply, SpentTicket, TurnAction, WaiterId, Wake,
};
use quorlock::testing::quorum::NodeRanking;
use quorlock::testing::types::{
    Entropy, Keys, Mode, OwnerLabel, OwnerToken, RunEntry, RunState, RwState, TicketId, Ttl,
    marker_key, trial_key, wake_channel,
};
use serde_json::{Value, json};

use crate::vectors::{Row, hold, rows, text, with};

const FILE: &str = "formats.json";

/// What the clock of the server shows, in microseconds.
const NOW: u64 = 1_795_000_000_000_000;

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
    mget_in_scripts: false,
    pexpire_gt: false,
    compare_delete: None,
    sharded: false,
    hides_failovers: false,
    guarded_for_sentinel_acl: false,
};

#[test]
fn formats() {
    let of = |table: &str, inputs: &[&str], result: fn(&Row) -> Value| {
        let rows = rows(FILE, table).into_iter();
        rows.map(|row| with(&row, inputs, result(&row)))
            .collect::<Vec<_>>()
    };
    let as_it_is = |table| rows(FILE, table).into_iter().map(Value::from).collect();
    let about = "What stands on servers and in queues without a number of its own. A row that is here never changes.";
    let tables = [
        ("stored", of("stored", &["case", "cluster"], stored)),
        ("names", of("names", &["prefix"], names)),
        ("homes", of("homes", &["case", "nodes"], homes)),
        ("markers", of("markers", &["case", "text"], marker)),
        ("tickets", of("tickets", &["case"], ticket)),
        ("jobs", as_it_is("jobs")),
        ("pickles", as_it_is("pickles")),
    ];
    hold(FILE, about, &tables);
}

/// The same byte over and over.
struct Same(u8);

impl Entropy for Same {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(self.0);
    }
}

fn owner(number: u8) -> OwnerToken {
    OwnerToken::random(&Same(number), &OwnerLabel::new("host", 7, "rust", "me"))
}

fn ttl() -> Ttl {
    Ttl::from_millis(10_000).expect("in bounds")
}

/// One server, and what is said to it.
struct Server {
    store: MemoryStore,
    can: Capabilities,
}

impl Server {
    fn run(&mut self, command: Command) -> Reply {
        let (request, mut listens) = (command.into(), |_: &ClientId, _| true);
        let said = self.store.run(NOW, &request, &self.can, &mut listens);
        said.expect("no fault")
    }

    fn acquire(&mut self, keys: &Keys, by: u8) {
        self.run(Command::Acquire(claim(keys, by)));
    }

    fn poll(&mut self, keys: &Keys, by: u8) {
        self.run(Command::Poll(claim(keys, by), place(by)));
    }

    fn adopt(&mut self, keys: &Keys, from: u8, to: u8) {
        self.run(Command::Adopt {
            claim: claim(keys, to),
            from: owner(from),
            ticket: TicketId::random(&Same(9)),
            job: None,
            retention_ms: 10_000,
            takes_free: false,
        });
    }

    fn release(&mut self, keys: &Keys, by: u8, tombstone_ms: u64, spent: Option<SpentTicket>) {
        self.run(Command::Release(release(keys, by, tombstone_ms, spent)));
    }

    /// Adds `entry` to a run history, and checks that the stored form is read back.
    fn add_run(&mut self, keys: &Keys, entry: RunEntry) {
        let reply = self.run(Command::Runs {
            keys: keys.clone(),
            change: Box::new(HistoryChange::add(entry.clone(), 10_000)),
        });
        assert!(matches!(reply, Reply::Runs(entries) if entries.contains(&entry)));
    }

    /// The same about a read/write lock, by an owner that claims it in this mode.
    fn shared(&mut self, mode: Mode, command: Command) {
        self.run(Command::RwLock(RwState::initial(mode), Box::new(command)));
    }
}

fn claim(keys: &Keys, by: u8) -> Claim {
    Claim {
        keys: keys.clone(),
        token: owner(by),
        ttl: ttl(),
        proposal: Some(1),
        respects_queue: true,
        queued_since: None,
        checks_flag: false,
    }
}

fn place(number: u8) -> QueuePosition {
    QueuePosition {
        waiter: WaiterId {
            client: ClientId("client".into()),
            number: number.into(),
        },
        heartbeat_ms: 600,
        score: None,
        index: 0,
        followers: 0,
        omits_slots: false,
    }
}

fn release(keys: &Keys, by: u8, tombstone_ms: u64, spent: Option<SpentTicket>) -> Release {
    Release {
        keys: keys.clone(),
        token: owner(by),
        fence: None,
        tombstone_ms,
        spent,
        wake: Wake::Skip,
        requeue: None,
    }
}

/// Everything that stands on a server in this case.
fn stored(row: &Row) -> Value {
    let mut server = Server {
        store: MemoryStore::default(),
        can: Capabilities {
            sharded: row["cluster"] == true,
            ..ABLE
        },
    };
    let key = |name| Keys::new("app:", name).expect("valid");
    let slots = |name, wanted, slots: &[u32]| {
        let keys = Keys::semaphore("app:", name, 3, wanted).expect("valid");
        keys.with_slots(slots)
    };
    let shared = |name| Keys::rwlock("app:", name).expect("valid");
    let work = SpentTicket {
        ticket: TicketId::random(&Same(9)),
        from: owner(1),
        retention_ms: 10_000,
        job: None,
    };
    let door = key("door");
    match text(row, "case") {
        "a mutex" => server.acquire(&door, 1),
        "a mutex whose name has a tag" => server.acquire(&key("{user42}:cart"), 1),
        "a mutex that another waits for" => {
            server.acquire(&door, 1);
            server.poll(&door, 2);
        }
        "one whose name has a tag" => {
            server.acquire(&key("{user42}:cart"), 1);
            server.poll(&key("{user42}:cart"), 2);
        }
        "a release whose acquire may still come" => server.release(&door, 1, 10_000, None),
        "a ticket that was tried too late" => server.adopt(&door, 1, 2),
        "a ticket in use" => {
            server.acquire(&door, 1);
            server.adopt(&door, 1, 2);
            // This row has the keys that every release writes. The next case has the key that was added later.
            let [adopter, _] = door.worker_keys(&work.ticket);
            server.store.set_foreign(NOW, &adopter, b"", Some(0));
        }
        "a ticket with its adopter" => {
            server.acquire(&door, 1);
            server.adopt(&door, 1, 2);
        }
        "a semaphore's ticket with its worker lock" => {
            server.acquire(&slots("pool", 1, &[1]), 1);
            server.adopt(&slots("pool", 1, &[1]), 1, 2);
        }
        "a ticket whose work is done" => {
            server.acquire(&door, 1);
            server.adopt(&door, 1, 2);
            server.release(&door, 2, 0, Some(work));
        }
        "a retry whose work is done" => {
            let job = JobMark {
                id: work.ticket.job(),
                retention_ms: 10_000,
            };
            server.acquire(&door, 1);
            server.adopt(&door, 1, 2);
            let job = Some(job);
            server.release(&door, 2, 0, Some(SpentTicket { job, ..work }));
        }
        "a published job that a worker has tried" => {
            let label = OwnerLabel::new("host", 7, "rust", "me");
            let token = OwnerToken::for_publisher(&Same(1), &label, NOW);
            let mark = TicketId::published_by(&token);
            server.run(Command::Acquire(Claim {
                token,
                ..claim(&door, 1)
            }));
            let (keys, ms) = (door, 10_000);
            server.run(Command::MarkDone { keys, mark, ms });
        }
        "a job done once" => {
            server.acquire(&door, 1);
            server.release(&door, 1, 0, None);
            // Earlier releases write this value when they complete a job, and all releases when they copy the mark.
            let (keys, mark, ms) = (door, TicketId::once(), 10_000);
            server.run(Command::MarkDone { keys, mark, ms });
        }
        "a running job" => {
            let label = OwnerLabel::new("host", 7, "rust", "me");
            let token = OwnerToken::stamped(&Same(1), &label, NOW).with_job_mark();
            server.run(Command::Acquire(Claim {
                token,
                ..claim(&door, 1)
            }));
        }
        "a job done once, with its retention" => {
            server.acquire(&door, 1);
            let done = SpentTicket::once(owner(1), 10_000);
            server.release(&door, 1, 0, Some(done));
        }
        "an expiry record and a displaced ticket" => {
            server.acquire(&door, 1);
            let (owner, count, ms) = (owner(1), Some(3), 10_000);
            let (keys, action) = (door.clone(), ExpiryAction::Store { owner, count, ms });
            server.run(Command::Expiries { keys, action });
            let (keys, mark) = (door, work.ticket.displaced());
            server.run(Command::MarkDone { keys, mark, ms });
        }
        "a schedule's firing that has run" => {
            server.acquire(&door, 1);
            let done = SpentTicket {
                ticket: TicketId::firing(NOW / 1000),
                ..SpentTicket::once(owner(1), 10_000)
            };
            server.release(&door, 1, 0, Some(done));
        }
        "a schedule's firing that is recorded before it starts" => {
            server.run(Command::MarkDone {
                keys: key("{user42}:cart"),
                mark: TicketId::firing(NOW / 1000),
                ms: 10_000,
            });
        }
        "a schedule's failed firing that has since succeeded" => {
            server.acquire(&door, 1);
            let done = SpentTicket {
                ticket: TicketId::firing(NOW / 1000 + (1 << 62)),
                ..SpentTicket::once(owner(1), 10_000)
            };
            server.release(&door, 1, 0, Some(done));
        }
        "the run histories of two schedules" => {
            server.add_run(&key("{user42}:cart"), RunEntry::waiting(NOW / 1000));
            for (state, is_manual, duration_ms) in [
                (RunState::Running, false, 0),
                (RunState::Failed, false, 1500),
                (RunState::Interrupted, false, 1500),
                (RunState::Succeeded, true, 1500),
            ] {
                let run = RunEntry {
                    number: NOW / 1000 + 30,
                    state,
                    due_ms: NOW / 1000,
                    is_manual,
                    started_ms: NOW / 1000 + 20,
                    duration_ms,
                    runner: owner(1).label().to_owned(),
                };
                server.add_run(&door, run);
            }
        }
        "the turns of a mutex and a semaphore" => {
            let job_time = TurnAction::End(Duration::from_millis(1500));
            let (ask, start) = (
                TurnAction::Ask(0, Duration::ZERO),
                TurnAction::Start(NOW / 1000 + 1),
            );
            for keys in [door, slots("pool", 1, &[]), slots("{user42}:pool", 1, &[])] {
                for action in [ask, ask, job_time, start] {
                    let keys = keys.clone();
                    server.run(Command::Turn { keys, action });
                }
            }
        }
        "parked jobs" => {
            for keys in [door, slots("pool", 1, &[])] {
                let worker = "client:1".to_owned();
                server.run(Command::ReportParked {
                    keys,
                    worker,
                    jobs: 12,
                });
            }
        }
        "several names" => {
            let names = Keys::multi("app:", &["{a}:1", "{a}:2"]).expect("valid");
            server.acquire(&names, 1);
        }
        "a semaphore that others wait for" => {
            server.acquire(&slots("pool", 2, &[0, 2]), 1);
            // One wants more than there are, and is passed by the next.
            server.poll(&slots("pool", 2, &[]), 2);
            server.poll(&slots("pool", 1, &[]), 3);
            server.run(Command::Leave {
                keys: slots("pool", 1, &[]),
                waiter: place(3).waiter,
            });
        }
        "a semaphore's waiter that has its slot on the queue node" => {
            server.poll(&slots("pool", 1, &[]), 3);
        }
        "the waiting flags of a mutex and a semaphore" => {
            for keys in [door, slots("pool", 1, &[])] {
                server.run(Command::SetWaitingFlag { keys, ms: 750 });
            }
        }
        "a semaphore whose name has a tag" => {
            server.acquire(&slots("{user42}:pool", 1, &[1]), 1);
            server.poll(&slots("{user42}:pool", 3, &[]), 2);
        }
        "a writer whom others wait for" => {
            let lock = shared("door");
            server.shared(Mode::Write, Command::Acquire(claim(&lock, 1)));
            server.shared(Mode::Read, Command::Poll(claim(&lock, 2), place(2)));
            server.shared(Mode::Write, Command::Poll(claim(&lock, 3), place(3)));
            server.shared(Mode::Upgradeable, Command::Poll(claim(&lock, 4), place(4)));
            server.run(Command::WriteIntent {
                keys: lock,
                waiter: place(5).waiter,
                upgrades: true,
                heartbeat_ms: 600,
            });
        }
        "an upgradeable beside a reader" => {
            let lock = shared("{user42}:cart");
            server.shared(Mode::Upgradeable, Command::Acquire(claim(&lock, 1)));
            server.shared(Mode::Read, Command::Acquire(claim(&lock, 2)));
        }
        "readers whose turn has come" => {
            let lock = shared("door");
            server.shared(Mode::Write, Command::Acquire(claim(&lock, 1)));
            server.shared(Mode::Read, Command::Poll(claim(&lock, 2), place(2)));
            let done = release(&lock, 1, 0, None);
            server.shared(Mode::Write, Command::Release(done));
        }
        case => panic!("{case}"),
    }
    json!({ "keys": server.store.contents(NOW) })
}

fn names(row: &Row) -> Value {
    let prefix = text(row, "prefix");
    json!({
        "marker": marker_key(prefix),
        "trial": trial_key(prefix),
        "channel": wake_channel(prefix, "client"),
    })
}

/// What each node is called, and which of them keeps the queue of some locks.
fn homes(row: &Row) -> Value {
    let nodes = row["nodes"].as_array().expect("a list");
    let called: Vec<String> = nodes
        .iter()
        .map(|node| {
            let node = NodeAddress::parse("nodes", node.as_str().expect("a string"));
            node.expect("an address").to_string()
        })
        .collect();
    let homes = NodeRanking::new(called.iter().map(String::as_str));
    let home = |name: &str| {
        let keys = Keys::new("app:", name).expect("valid");
        homes.first(keys.hash(), |_| true).expect("somebody")
    };
    let names = ["door", "invoice:42", "invoice:43", "{user42}:cart", "ü"];
    let homes = names.map(|name| (name.to_owned(), json!(home(name))));
    json!({ "called": called, "homes": serde_json::Map::from_iter(homes) })
}

/// What a marker says that stands on a server.
fn marker(row: &Row) -> Value {
    let mut server = Server {
        store: MemoryStore::default(),
        can: ABLE,
    };
    let (key, text) = (marker_key(""), text(row, "text"));
    server.store.set_foreign(NOW, &key, text.as_bytes(), None);
    let look = MarkerUpdate {
        key: key.into(),
        op: MarkerOp::Refresh,
        ttl: ttl(),
        ttl_max: ttl(),
        fresh_id: "fresh".to_owned(),
        run: Some("run".into()),
        compares_run: true,
        is_durable: Some(false),
        promotion: None,
        reader: None,
    };
    match server.run(Command::Marker(look)) {
        Reply::Marker(marker) => json!({
            "state": marker.state.letter(),
            "id": marker.id,
            "run": marker.run,
            "left_ms": marker.left_ms,
            "ttl_max_ms": marker.ttl_max_ms,
            "with": marker.opened_with,
        }),
        other => panic!("{other:?}"),
    }
}

/// The text of a ticket, which every release reads and writes alike.
fn ticket(row: &Row) -> Value {
    let text = row.get("text").and_then(Value::as_str).unwrap_or_default();
    let ticket = Ticket::decode(text).expect("a ticket");
    json!({ "text": ticket.encode() })
}
