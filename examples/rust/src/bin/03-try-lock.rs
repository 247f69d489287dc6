//! Try-lock: skip a job if another process is already running it.
//!
//! Finding the lock held is a normal result. Failing to reach a quorum of servers is an error.

use quorlock::{Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    // Simulate schedulers on two machines. `inspect` shows the label of the lock holder.
    let connect = |label| {
        Client::builder()
            .label(label)
            .connect(quorlock_examples::nodes())
    };
    let (first, second) = (connect("scheduler 1")?, connect("scheduler 2")?);
    let job = "example:nightly-report";

    let Some(guard) = first.mutex(job).try_acquire(()).await? else {
        println!("another run of this example holds the lock");
        return Ok(());
    };
    println!("scheduler 1: starting the report");

    match second.mutex(job).try_acquire(()).await? {
        Some(_) => println!("scheduler 2: ERROR: acquired a lock that is already held"),
        None => {
            let holder = second.inspect(job).await?.holder;
            println!(
                "scheduler 2: skipping, lock is held by {}",
                holder.as_deref().unwrap_or("(none)")
            );
        }
    }

    guard.release().await?;
    let free = second.mutex(job).try_acquire(()).await?;
    println!(
        "scheduler 2: {}",
        if free.is_some() {
            "free again"
        } else {
            "still held"
        }
    );
    Ok(())
}
