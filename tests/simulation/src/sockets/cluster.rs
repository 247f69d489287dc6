//! Redis Cluster: several shards for each node, a slot map, and `MOVED` redirects.
//!
//! The shards of a node share one store, and each shard serves only the keys of its own slots. Slots therefore move
//! atomically and with their data, so there is no `ASK`. The shards of a node also hang and crash together.

use quorlock::testing::protocol::RespValue;

use crate::counts::Count;
use crate::net::Net;
use crate::sockets::resp::{Reply, bulk};
use crate::sockets::server::Role;
use crate::sockets::{SERVER_PORT, Sockets, address};

const SHARDS: u16 = 3;
const SLOTS: usize = 16_384;

/// Slots move in ranges. This is the number of ranges, which all have the same size.
const RANGES: usize = 8;

/// The index of the shard that owns each range of slots.
pub(super) type SlotMap = [u16; RANGES];

/// Returns the URL of the cluster of `node`. Every second node has a plain URL, so that the client must discover that
/// the server is part of a cluster.
pub(super) fn url(node: usize) -> String {
    let scheme = ["redis+cluster", "redis"][node % 2];
    format!("{scheme}://{}", address(node, SERVER_PORT))
}

/// Tracks when the shards of one node start to use other restart markers.
#[derive(Default)]
pub(super) struct MarkerChanges {
    latest_at: u64,
    /// A slot move explains one change per shard. Further changes do not count, so they cannot hide a stuck client.
    remaining: u16,
}

impl Sockets {
    /// Starts the shards of `node`.
    pub(super) fn add_cluster(&mut self, node: usize) {
        for shard in 0..SHARDS {
            self.listen(node, Role::Primary(shard), SERVER_PORT + shard, 1);
        }
        let mut shards = (0..SHARDS).cycle();
        self.slot_maps
            .push([(); RANGES].map(|()| shards.next().unwrap_or(0)));
    }

    /// Records that `shard` of `node` checks the restart marker at `key`.
    pub(super) fn record_marker_check(&mut self, at: u64, node: usize, shard: u16, key: &[u8]) {
        let previous = self.marker_shards.insert((node, slot_of(key)), shard);
        if previous != Some(shard)
            && let Some(changes) = self.marker_changes.get_mut(&node)
            && changes.remaining > 0
        {
            changes.remaining -= 1;
            changes.latest_at = at;
        }
    }

    /// Returns the latest time at which a shard of `node` first checked a restart marker after a slot move, or 0.
    pub(crate) fn marker_changed_at(&self, node: usize) -> u64 {
        let changes = self.marker_changes.get(&node);
        changes.map_or(0, |changes| changes.latest_at)
    }

    /// Returns the reply to `CLUSTER SLOTS`.
    pub(super) fn cluster_slots(&self, node: usize) -> Reply {
        let number = |number: usize| RespValue::Int(number as i64);
        let entry = |(range, shard): (usize, &u16)| {
            let at = address(node, SERVER_PORT + shard);
            let (host, id) = (bulk(at.ip().to_string()), bulk(format!("shard-{shard}")));
            let primary = RespValue::List(vec![host, number(at.port().into()), id]);
            let [first, end] = [range, range + 1].map(|range| range * SLOTS / RANGES);
            RespValue::List(vec![number(first), number(end - 1), primary])
        };
        let entries = self.slot_maps[node].iter().enumerate().map(entry);
        Reply::Value(RespValue::List(entries.collect()))
    }
}

impl Net {
    /// Gives a random range of slots to the next shard, unless that would leave its owner without slots.
    pub(super) fn move_slots(&mut self, at: u64, node: usize) {
        let (map, range) = (&mut self.sockets.slot_maps[node], self.rng.index(RANGES));
        if map.iter().filter(|shard| **shard == map[range]).count() > 1 {
            map[range] = (map[range] + 1) % SHARDS;
            let numbers = [node as u64, range as u64, map[range].into()];
            self.trace.note(at, "reshard", &numbers, String::new);
            let changes = self.sockets.marker_changes.entry(node).or_default();
            changes.remaining = SHARDS;
        }
    }

    /// Returns the error for a command whose keys `shard` of `node` does not serve. Returns `None` without a cluster.
    pub(super) fn redirect(&mut self, node: usize, shard: u16, args: &[&[u8]]) -> Option<Reply> {
        let map = self.sockets.slot_maps.get(node)?;
        let mut slots = keys_of(args).iter().map(|key| slot_of(key));
        let slot = slots.next()?;
        if slots.any(|other| other != slot) {
            let message = "Keys in request don't hash to the same slot";
            return Some(Reply::error("CROSSSLOT", message));
        }
        let owner = map[slot * RANGES / SLOTS];
        (owner != shard).then(|| {
            self.counts.add(Count::Redirected);
            let at = address(node, SERVER_PORT + owner);
            Reply::error("MOVED", &format!("{slot} {at}"))
        })
    }
}

/// Returns the keys by which a cluster routes a command.
fn keys_of<'a>(args: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    match args {
        [b"EVAL" | b"EVALSHA", _, count, rest @ ..] => {
            let count = String::from_utf8_lossy(count).parse();
            &rest[..count.expect("the number of keys")]
        }
        [b"EXISTS" | b"MGET" | b"DEL", keys @ ..] => keys,
        [b"MSETEX", ..] => &args[2..3],
        [
            b"TIME" | b"INFO" | b"CONFIG" | b"CLIENT" | b"CLUSTER" | b"PUBLISH",
            ..,
        ] => &[],
        _ => &args[1..2],
    }
}

/// Returns the slot of `key`: the CRC-16 (XMODEM) of its hash tag, or of the whole key if it has no tag.
fn slot_of(key: &[u8]) -> usize {
    let tag = || {
        let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
        let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
        (!tag.is_empty()).then_some(tag)
    };
    let mut crc = 0_u16;
    for byte in tag().unwrap_or(key) {
        crc ^= u16::from(*byte) << 8;
        for _ in 0..8 {
            crc = (crc << 1) ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 };
        }
    }
    usize::from(crc) % SLOTS
}
