//! Run once: three schedulers start the same report, and only one of them completes it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorlock::blocking::Client;

fn main() -> quorlock::Result<()> {
    let client = Client::connect(quorlock_examples::nodes())?;
    // Retention: after the job completes, no process runs it again for this long.
    let report = client.once("example:report:2026-11-24", Duration::from_secs(10));
    let written = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for scheduler in 1..=3 {
            let (report, written) = (&report, &written);
            scope.spawn(move || {
                let done = report.run((), |_| {
                    std::thread::sleep(Duration::from_millis(20));
                    written.fetch_add(1, Ordering::SeqCst);
                    Ok::<(), quorlock::Error>(())
                });
                match done.expect("a quorum should be available") {
                    Some(()) => println!("scheduler {scheduler} wrote the report"),
                    None => println!("scheduler {scheduler}: already done"),
                }
            });
        }
    });
    println!("times written: {}", written.load(Ordering::SeqCst));
    println!("done: {}", report.is_done()?);
    Ok(())
}
