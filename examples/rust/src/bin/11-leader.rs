//! Leader election: one process leads, and a standby takes over when the leader resigns.

use quorlock::blocking::Client;

fn main() -> quorlock::Result<()> {
    let nodes = quorlock_examples::nodes();
    let (one, other) = (Client::connect(&nodes)?, Client::connect(&nodes)?);

    let first = one.elect("example:scheduler", ())?;
    let tenure = first.wait_until_leader()?;
    // The second candidate now waits for leadership in the background.
    let second = other.elect("example:scheduler", ())?;
    println!(
        "first leads: {}, second leads: {}",
        first.is_leader(),
        second.is_leader()
    );

    // Check leadership before each step that only the leader may perform.
    tenure.check()?;
    first.resign()?;
    println!("first lost leadership: {:?}", tenure.loss());

    let next = second.wait_until_leader()?;
    println!(
        "second leads, fencing token increased: {}",
        next.fencing_token() > tenure.fencing_token()
    );
    second.resign()?;
    Ok(())
}
