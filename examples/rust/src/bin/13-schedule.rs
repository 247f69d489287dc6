//! Schedule: three replicas have the same timer, and only one replica runs each firing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use quorlock::blocking::Client;

const PERIOD: Duration = Duration::from_millis(100);

fn main() {
    let start = SystemTime::now();
    let reports = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for replica in 1..=3 {
            let reports = &reports;
            scope.spawn(move || {
                run_replica(replica, start, reports).expect("the node URLs should be valid");
            });
        }
    });
    println!("3 replicas, 3 firings, {} reports", reports.into_inner());
}

fn run_replica(replica: u32, start: SystemTime, reports: &AtomicUsize) -> quorlock::Result<()> {
    // Use a separate client to simulate a separate machine.
    let client = Client::connect(quorlock_examples::nodes())?;
    let schedule = client.schedule("example:report");
    for number in 1..=3 {
        let due = start + PERIOD * number;
        std::thread::sleep(due.duration_since(SystemTime::now()).unwrap_or_default());
        // If your timer does not provide the planned time, set the schedule's window and pass `None`.
        let result = schedule.run(Some(due), (), |_guard, _due| {
            println!("replica {replica} wrote report {number}");
            reports.fetch_add(1, Ordering::SeqCst);
            Ok::<(), quorlock::Error>(())
        });
        // An outage during a run must not stop the timer.
        if let Err(error) = result {
            eprintln!("replica {replica}: {error}");
        }
    }
    Ok(())
}
