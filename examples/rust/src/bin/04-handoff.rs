//! Handoff: a publisher acquires a lock and passes it to a consumer, which does the work.
//!
//! The lock stays held during the handoff. If the queue delivers the ticket more than once, only
//! one consumer does the work.

use std::time::Duration;

use quorlock::{Client, Guard, PublishOptions, Result, Ticket};

/// Does the job's work. If it fails, the next delivery runs the job again.
async fn pay(guard: &Guard) -> Result<String> {
    guard.check()?;
    Ok(format!("paid {}", guard.resource()))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let connect = || Client::connect(quorlock_examples::nodes());
    let (publisher, consumer) = (connect()?, connect()?);

    let mut queue = Vec::new();
    let send = async |ticket: Ticket| -> Result<()> {
        println!("publisher: sent ticket {}", ticket.id());
        // Anyone with the encoded ticket can take the lock. Put it in the job data, and do not log
        // it.
        queue.push(ticket.encode());
        Ok(())
    };
    // The job keeps the lock for 30 s in the queue. If `send` fails, the lock is released.
    let options = PublishOptions::new().ticket_ttl(Duration::from_secs(30));
    let payment = publisher.mutex("example:payment:42");
    if payment.publish(options, send).await?.is_none() {
        println!("publisher: the payment is already queued or running");
        return Ok(());
    }

    let ticket = Ticket::decode(&queue[0])?;
    for delivery in 1..=2 {
        // Acknowledge the job after `Ok`. After an error, have the job redelivered.
        let result = consumer.handle(&ticket, (), pay).await?;
        let result = result.as_deref().unwrap_or("already done");
        println!("delivery {delivery}: {result}");
    }
    Ok(())
}
