//! Sequence numbers of renewals, which stop a late renewal from shortening a lock. See `scripts/sequence.lua`.

use crate::protocol::command::Renewal;
use crate::protocol::wire::Capabilities;

impl Renewal {
    /// Returns true if the renewal carries its sequence number, which stops a delayed renewal from shortening the lock
    /// (see `scripts/sequence.lua`). Without the permissions for a queue, a script may not be allowed to compare
    /// expiries with `PTTL`, so every renewal is numbered.
    pub(super) fn is_numbered(&self, can: &Capabilities) -> bool {
        self.is_exact || !can.queue
    }

    /// Returns the script argument for the sequence number: 0 if the renewal is not numbered.
    pub(super) fn sequence_argument(&self, can: &Capabilities) -> u64 {
        match self.is_numbered(can) {
            true => self.sequence,
            false => 0,
        }
    }

    /// Returns the key that stores the sequence number, or `None` if the renewal is not numbered.
    pub(super) fn sequence_key(&self, can: &Capabilities) -> Option<String> {
        let key = || self.keys.renewal_sequence(&self.token);
        self.is_numbered(can).then(key)
    }
}
