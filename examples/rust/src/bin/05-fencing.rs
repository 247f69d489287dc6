//! Fencing: the data store uses fencing tokens to reject writes from a stale lock holder.
//!
//! A process can pause between checking its lock and writing, and no lock service can prevent that.
//! Each new holder gets a larger token, so the store can reject a token below the largest it has
//! seen.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, FencingToken, Result};

/// A data store that records the largest fencing token it has seen.
#[derive(Default)]
struct Store {
    last: Option<FencingToken>,
    text: String,
}

impl Store {
    /// Writes unless a newer lock holder has written. In SQL, do this in one statement:
    /// `UPDATE … SET text = $1, token = $2 WHERE id = $3 AND token <= $2`.
    /// The same holder may write again, so an equal token is accepted.
    fn write(&mut self, token: Option<FencingToken>, text: &str) -> bool {
        let in_time = token >= self.last;
        if in_time {
            (self.last, self.text) = (token, text.to_owned());
        }
        in_time
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let connect = || Client::connect(quorlock_examples::nodes());
    let (slow, quick) = (connect()?, connect()?);
    let wait = AcquireOptions::new().wait(Duration::from_secs(10));
    let mut store = Store::default();

    // Disable renewal to simulate a process that pauses until its lock expires.
    let short = wait.clone().ttl(Duration::from_millis(100)).renew(false);
    let late = slow.mutex("example:document").acquire(short).await?;
    let loss = late.lost().await;
    println!("slow: {loss}");

    let guard = quick.mutex("example:document").acquire(wait).await?;
    println!(
        "quick: write accepted: {}",
        store.write(guard.fencing_token(), "by quick")
    );
    guard.release().await?;

    // The stale holder writes without checking its lock. The store rejects the old token.
    println!(
        "slow: write accepted: {}",
        store.write(late.fencing_token(), "by slow")
    );
    println!("stored: {}", store.text);
    Ok(())
}
