//! Majorities: one round over all nodes, what its votes mean, and the cleaning up after it. Knows
//! neither Redis nor key formats; starts no task but through [`Spawn`].

mod admission;
mod adopt;
mod backlog;
mod ballot;
mod busy;
mod claim;
mod confirmed;
mod crowd;
mod environment;
mod extend;
mod fencing;
mod homes;
mod lease;
mod nodes;
mod recall;
mod refusals;
mod release;
mod roster;
mod round;
mod sweep;
mod tally;
mod warden;
mod worker;

pub use adopt::{NotAdopted, Rejection, adopt};
pub use ballot::{Why, Won};
pub use busy::{Busy, Work};
pub use claim::{Approach, Bid, NotWon, Told, claim};
pub use confirmed::{Confirmed, Connections};
pub use crowd::{Crowd, others_wait};
pub use environment::{Environment, Loan, Spawn, Task};
pub use extend::{Extension, add_refilled, refill};
pub use fencing::{Proposals, reserve};
pub use homes::Homes;
pub use lease::{LeaseState, Loss, Renewed, Standing, Votes};
pub use nodes::Nodes;
pub use recall::{NotKnown, recall};
pub use release::{Held, Released, outcome, shift, start_release, undo_claim};
pub use roster::Roster;
pub use round::{Next, Round, Sent};
pub use sweep::Sweep;
pub use tally::{Defeat, Tally, Verdict, Vote};
pub use warden::{Change, watch};
pub use worker::{register_worker, release_worker_lock};
