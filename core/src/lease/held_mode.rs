//! The mode in which a lease holds a read/write lock, and the operations that change it.

use crate::types::{Mode, RwState};

/// How a lease stands in a read/write lock.
pub(super) struct HeldMode {
    stance: RwState,
    /// The last operation that any node may have heard of.
    last_op: u64,
    /// A try to upgrade is under way.
    is_upgrading: bool,
}

impl HeldMode {
    /// That of a lease just won.
    pub(super) fn new(stance: RwState) -> Self {
        HeldMode {
            stance,
            last_op: stance.op,
            is_upgrading: false,
        }
    }

    /// The mode now, with the number of the operation that set it.
    pub(super) fn stance(&self) -> RwState {
        self.stance
    }

    fn next(&mut self, mode: Mode) -> RwState {
        self.last_op += 1;
        let op = self.last_op;
        RwState { mode, op }
    }

    /// Begins a try to become a writer: what to claim, and what to go back to, which is what it is until it has won.
    pub(super) fn begin_upgrade(&mut self) -> (RwState, RwState) {
        let to = self.next(Mode::Write);
        self.stance = self.next(self.stance.mode);
        self.is_upgrading = true;
        (to, self.stance)
    }

    /// The try has won.
    pub(super) fn commit_upgrade(&mut self, to: RwState) {
        self.stance = to;
    }

    /// The try is over, whatever came of it.
    pub(super) fn end_upgrade(&mut self) {
        self.is_upgrading = false;
    }

    /// Becomes a reader; what to tell the nodes. `None` while a try to upgrade is under way.
    pub(super) fn downgrade(&mut self) -> Option<RwState> {
        if self.is_upgrading {
            return None;
        }
        self.stance = self.next(Mode::Read);
        Some(self.stance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_is_newer_than_what_any_node_heard() {
        let mut held_mode = HeldMode::new(RwState::initial(Mode::Upgradeable));
        let (to, back) = held_mode.begin_upgrade();
        assert_eq!((to.mode, to.op), (Mode::Write, 2));
        assert_eq!((back.mode, back.op), (Mode::Upgradeable, 3));
        assert_eq!(
            held_mode.stance(),
            back,
            "it counts as failed until it has won"
        );
        assert!(held_mode.downgrade().is_none());
        held_mode.end_upgrade();
        assert_eq!(held_mode.begin_upgrade().0.op, 4);
        held_mode.end_upgrade();
        let downgraded = held_mode.downgrade().expect("no try is under way");
        assert_eq!((downgraded.mode, downgraded.op), (Mode::Read, 6));
    }
}
