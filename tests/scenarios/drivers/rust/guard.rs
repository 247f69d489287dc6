//! A common blocking interface for the guards of the async API and the blocking API.

use std::time::Duration;

use quorlock::{
    AcquireOptions, FencingToken, Loss, Mode, PublishOptions, Released, Result, Ticket, blocking,
};

use crate::answer::{Answer, Failure};

/// A guard whose calls block.
pub(crate) trait AnyGuard: Send + Sync {
    fn resource(&self) -> &str;
    fn resources(&self) -> Vec<&str>;
    fn slots(&self) -> &[u32];
    fn mode(&self) -> Option<Mode>;
    fn fencing_token(&self) -> Option<FencingToken>;
    fn remaining(&self) -> Duration;
    fn is_adopted(&self) -> bool;
    fn is_held(&self) -> bool;
    fn check(&self) -> Result<()>;
    fn loss(&self) -> Option<Loss>;
    fn on_lost(&self, callback: Box<dyn FnOnce(Loss) + Send>);
    fn reenter(&self) -> Result<Box<dyn AnyGuard>>;
    fn abandon(&self);
    fn extend(&self) -> Result<()>;
    fn upgrade(&self, options: AcquireOptions) -> Result<()>;
    fn downgrade(&self) -> Result<()>;
    fn complete(&self) -> Result<()>;
    fn release(&self) -> Result<Released>;
    fn detach(&self, ttl: Option<Duration>) -> Result<Ticket>;
    fn publish(&self, options: PublishOptions, send: &dyn Fn(Ticket) -> Answer) -> Answer;
}

/// Implements the methods that need no I/O, which are identical for both guard types.
macro_rules! local_calls {
    () => {
        fn resource(&self) -> &str {
            self.resource()
        }
        fn resources(&self) -> Vec<&str> {
            self.resources()
        }
        fn slots(&self) -> &[u32] {
            self.slots()
        }
        fn mode(&self) -> Option<Mode> {
            self.mode()
        }
        fn fencing_token(&self) -> Option<FencingToken> {
            self.fencing_token()
        }
        fn remaining(&self) -> Duration {
            self.remaining()
        }
        fn is_adopted(&self) -> bool {
            self.is_adopted()
        }
        fn is_held(&self) -> bool {
            self.is_held()
        }
        fn check(&self) -> Result<()> {
            self.check()
        }
        fn loss(&self) -> Option<Loss> {
            self.loss()
        }
        fn on_lost(&self, callback: Box<dyn FnOnce(Loss) + Send>) {
            self.on_lost(callback);
        }
        fn reenter(&self) -> Result<Box<dyn AnyGuard>> {
            Ok(Box::new(self.reenter()?))
        }
        fn abandon(&self) {
            self.abandon();
        }
    };
}

impl AnyGuard for blocking::Guard {
    local_calls!();

    fn extend(&self) -> Result<()> {
        self.extend()
    }

    fn upgrade(&self, options: AcquireOptions) -> Result<()> {
        self.upgrade(options)
    }

    fn downgrade(&self) -> Result<()> {
        self.downgrade()
    }

    fn complete(&self) -> Result<()> {
        self.complete()
    }

    fn release(&self) -> Result<Released> {
        self.release()
    }

    fn detach(&self, ttl: Option<Duration>) -> Result<Ticket> {
        ttl.map_or_else(|| self.detach(), |ttl| self.detach_for(ttl))
    }

    fn publish(&self, options: PublishOptions, send: &dyn Fn(Ticket) -> Answer) -> Answer {
        self.publish(options, send)
    }
}

impl AnyGuard for quorlock::Guard {
    local_calls!();

    fn extend(&self) -> Result<()> {
        self.start_extend().wait()
    }

    fn upgrade(&self, options: AcquireOptions) -> Result<()> {
        self.start_upgrade(options).wait()
    }

    fn downgrade(&self) -> Result<()> {
        self.start_downgrade().wait()
    }

    fn complete(&self) -> Result<()> {
        self.start_complete().wait()
    }

    fn release(&self) -> Result<Released> {
        self.start_release().wait()
    }

    fn detach(&self, ttl: Option<Duration>) -> Result<Ticket> {
        self.start_detach(ttl).wait()
    }

    fn publish(&self, _: PublishOptions, _: &dyn Fn(Ticket) -> Answer) -> Answer {
        let message = "this driver cannot publish a guard from acquire. Use try_acquire or adopt";
        Err(Failure::of_driver(message))
    }
}
