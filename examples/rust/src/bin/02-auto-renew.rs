//! Automatic renewal: hold a lock for longer than its TTL.
//!
//! The TTL is how long the lock stays held after this process crashes. It does not limit how long
//! the work can take. Renewal runs on a background thread, so it continues while your code blocks.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, Released, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::connect(quorlock_examples::nodes())?;
    let ttl = Duration::from_secs(1);
    let options = AcquireOptions::new()
        .ttl(ttl)
        .wait(Duration::from_secs(10))
        // Limit the total hold time, so that a hung process cannot keep the lock forever.
        .hold_max(Duration::from_secs(60));
    let guard = client.mutex("example:report").acquire(options).await?;
    guard.on_lost(|loss| eprintln!("lock lost, stop working: {loss}"));

    for step in 1..=4 {
        // Block the async runtime on purpose, to simulate a long computation.
        std::thread::sleep(ttl);
        guard.check()?;
        let left = guard.remaining();
        println!(
            "{} ms of work, valid for another {} ms",
            step * ttl.as_millis(),
            left.as_millis()
        );
    }
    let released = guard.release().await?;
    println!("held the lock for 4x its TTL, result: {released:?}");
    assert_eq!(released, Released::Released);
    Ok(())
}
