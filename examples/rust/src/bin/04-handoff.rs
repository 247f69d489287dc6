//! Handoff: a publisher acquires a lock and passes it to a consumer, which releases it.
//!
//! The lock stays held during the handoff. If the queue delivers the ticket more than once, only
//! one consumer can adopt the lock.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, Result, Ticket};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let connect = || Client::connect(quorlock_examples::nodes());
    let (publisher, consumer, twin) = (connect()?, connect()?, connect()?);

    let wait = AcquireOptions::new().wait(Duration::from_secs(10));
    let guard = publisher.mutex("example:payment:42").acquire(wait).await?;
    let before = guard.fencing_token();
    // The ticket is valid for 30 s. After this call, the publisher's guard no longer holds the
    // lock.
    let ticket = guard.detach_for(Duration::from_secs(30)).await?;
    println!(
        "publisher: ticket {} for {}",
        ticket.id(),
        ticket.resource()
    );

    // Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log it.
    let job = ticket.encode();

    let ticket = Ticket::decode(&job)?;
    let guard = consumer.adopt(&ticket).await?;
    println!(
        "consumer: adopted the lock, fencing token increased: {}",
        guard.fencing_token() > before
    );

    let refused = twin.adopt(&ticket).await.expect_err("one adopter at most");
    println!("delivered twice: {}", refused.message());

    guard.release().await?;
    let refused = twin.adopt(&ticket).await.expect_err("the work is done");
    println!("delivered later: {}", refused.message());
    Ok(())
}
