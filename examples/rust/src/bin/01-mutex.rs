//! Mutex: ten tasks increment a shared counter with a non-atomic read and write.
//!
//! Without the lock, most increments would be lost. Each worker uses a separate client to simulate
//! a separate process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorlock::{AcquireOptions, Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let balance = Arc::new(AtomicU32::new(0));
    let mut tasks = Vec::new();
    for _ in 0..10 {
        tasks.push(tokio::spawn(add_ten(Arc::clone(&balance))));
    }
    for task in tasks {
        task.await.expect("no task panics")?;
    }
    println!("balance {} of 100", balance.load(Ordering::SeqCst));
    Ok(())
}

async fn add_ten(balance: Arc<AtomicU32>) -> Result<()> {
    let client = Client::connect(quorlock_examples::nodes())?;
    let account = client.mutex("example:account:7");
    for _ in 0..10 {
        // Wait up to 10 s for the lock. Waiters from all clients are served in FIFO order.
        let guard = account
            .acquire(AcquireOptions::new().wait(Duration::from_secs(10)))
            .await?;
        let seen = balance.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(1)).await;
        // Check the lock before writing. The check fails if the lock was lost.
        guard.check()?;
        balance.store(seen + 1, Ordering::SeqCst);
        guard.release().await?;
    }
    Ok(())
}
