//! Leader election: one replica works, and a standby takes over when the leader's term ends.

use std::time::Duration;

use quorlock::blocking::Client;

/// A real service loops until it shuts down.
const STEPS: u32 = 3;

fn main() -> quorlock::Result<()> {
    let second = std::thread::spawn(|| run_replica(2));
    let steps = run_replica(1)? + second.join().expect("the replica should not panic")?;
    println!("2 replicas, {steps} steps");
    Ok(())
}

/// Works while this replica is the leader, and returns the number of steps.
fn run_replica(replica: u32) -> quorlock::Result<u32> {
    // Use a separate client to simulate a separate machine.
    let client = Client::connect(quorlock_examples::nodes())?;
    let election = client.elect("example:scheduler", ())?;
    let mut steps = 0;
    // An outage can end a term, so wait for the next term in a loop.
    while steps < STEPS {
        let term = election.wait_until_leader()?;
        if let Some(token) = term.fencing_token() {
            println!("replica {replica} leads with fencing token {token}");
        }
        while steps < STEPS && term.is_held() {
            std::thread::sleep(Duration::from_millis(20)); // One step of the leader's work.
            steps += 1;
        }
    }
    // Resigning hands over immediately. After a crash, the standby would wait for the TTL.
    election.resign()?;
    Ok(steps)
}
