//! The Lua scripts, by name and digest.

use std::sync::LazyLock;

/// A script: the text a server runs and the digest it is called by.
pub struct Script {
    name: &'static str,
    body: &'static str,
    digest: LazyLock<String>,
}

/// Declares the scripts, each behind the shared functions of `lib.lua`, and of each file that it
/// is `beside`. Where a common case needs none of them it stands before or alone: a server makes a
/// script's functions anew at every call.
macro_rules! scripts {
    (@body $file:literal alone) => { include_str!($file) };
    (@body $file:literal) => { concat!(include_str!("scripts/lib.lua"), include_str!($file)) };
    (@body $file:literal after $common:literal) => {
        concat!(include_str!($common), include_str!("scripts/lib.lua"), include_str!($file))
    };
    (@body $file:literal $(beside $more:literal)+) => {
        concat!(include_str!("scripts/lib.lua"), $(include_str!($more),)+ include_str!($file))
    };
    ($( $(#[$doc:meta])* $name:ident = $file:literal $($how:ident $($common:literal)?)*; )*) => { $(
        $(#[$doc])*
        pub(crate) static $name: Script = {
            const BODY: &str = scripts!(@body $file $($how $($common)?)*);
            Script { name: $file, body: BODY, digest: LazyLock::new(|| sha1_smol::Sha1::from(BODY).hexdigest()) }
        };
    )*

        /// Every script.
        #[cfg(any(test, feature = "testing"))]
        pub(crate) static SCRIPTS: &[&Script] = &[$(&$name),*];

        /// Makes all digests now. A process that forked while the engine made one would leave it locked for ever
        /// in its child.
        pub(crate) fn init_digests() {
            $( LazyLock::force(&$name.digest); )*
        }
    };
}

scripts! {
    /// Takes locks on one node.
    ACQUIRE = "scripts/acquire.lua" after "scripts/acquire_free.lua";
    /// Waits in a queue and takes the locks when first.
    POLL = "scripts/poll.lua";
    /// Waits in the queue of a semaphore and takes slots when it is its turn.
    POLL_SLOTS = "scripts/poll_slots.lua";
    /// Leaves a queue.
    LEAVE = "scripts/leave.lua";
    /// Gives locks back.
    RELEASE = "scripts/release.lua";
    /// Gives locks back where that is all.
    DELETE = "scripts/delete.lua" alone;
    /// Renews many leases.
    EXTEND = "scripts/extend.lua" beside "scripts/sequence.lua";
    /// Renews many leases where that is all.
    RENEW = "scripts/renew.lua" alone;
    /// Writes a fencing token back.
    RAISE = "scripts/raise.lua";
    /// Takes a lease over.
    ADOPT = "scripts/adopt.lua" beside "scripts/ticket.lua";
    /// Takes an adoption back.
    UNADOPT = "scripts/unadopt.lua" alone;
    /// Shows a lock, or the slots of a semaphore.
    INSPECT = "scripts/inspect.lua" alone;
    /// Keeps the marker of a node.
    MARKER = "scripts/marker.lua" alone;
    /// Takes a read/write lock in one of its modes.
    SHARED_CLAIM = "scripts/shared_claim.lua" beside "scripts/shared.lua";
    /// Gives a read/write lock back.
    SHARED_RELEASE = "scripts/shared_release.lua" beside "scripts/shared.lua";
    /// Renews leases of read/write locks.
    SHARED_EXTEND = "scripts/shared_extend.lua" beside "scripts/shared.lua" beside "scripts/sequence.lua";
    /// Makes an owner weaker.
    SHARED_SHIFT = "scripts/shared_shift.lua" beside "scripts/shared.lua";
    /// Writes a fencing token back for an owner of a read/write lock.
    SHARED_RAISE = "scripts/shared_raise.lua" beside "scripts/shared.lua";
    /// Waits among the writers.
    SHARED_INTEND = "scripts/shared_intend.lua" beside "scripts/shared.lua";
    /// Stops waiting for a read/write lock.
    SHARED_LEAVE = "scripts/shared_leave.lua" beside "scripts/shared.lua";
    /// Takes over what an owner of a read/write lock has.
    SHARED_ADOPT = "scripts/shared_adopt.lua" beside "scripts/shared.lua" beside "scripts/ticket.lua";
    /// Takes such an adoption back.
    SHARED_UNADOPT = "scripts/shared_unadopt.lua" beside "scripts/shared.lua";
    /// Shows a read/write lock.
    SHARED_INSPECT = "scripts/shared_inspect.lua" beside "scripts/shared.lua";
    /// Detects a proxy that sends scripts to different servers.
    ROUTING = "scripts/routing.lua" alone;
    /// Asks what this user may do.
    PROBE = "scripts/probe.lua" alone;
}

impl std::fmt::Debug for Script {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Script {
    /// Another script, such as one of an older release.
    #[cfg(feature = "testing")]
    pub fn new(name: &'static str, body: &'static str) -> Self {
        Script {
            name,
            body,
            digest: LazyLock::new(String::new),
        }
    }

    /// The file's name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The text.
    pub fn body(&self) -> &'static str {
        self.body
    }

    /// The SHA-1 digest in hex, as `EVALSHA` takes it.
    pub fn digest(&self) -> &str {
        &self.digest
    }
}
