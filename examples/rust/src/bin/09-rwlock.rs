//! Read-write lock: many readers share a price list, and one editor updates it exclusively.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorlock::blocking::Client;

fn main() -> quorlock::Result<()> {
    let client = Client::connect(quorlock_examples::nodes())?;
    let list = client.rwlock("example:prices");
    // These two values must change together. A read between the two writes would be inconsistent.
    let (net, gross) = (AtomicU64::new(100), AtomicU64::new(119));
    std::thread::scope(|scope| {
        for _ in 0..3 {
            let (list, net, gross) = (&list, &net, &gross);
            scope.spawn(move || {
                for _ in 0..5 {
                    let read = list.read().using((), |_| {
                        let net = net.load(Ordering::SeqCst);
                        std::thread::sleep(Duration::from_millis(5));
                        (net, gross.load(Ordering::SeqCst))
                    });
                    let (net, gross) =
                        read.expect("the read lock should be acquired before the timeout");
                    assert_eq!(net * 119, gross * 100, "read a partial update");
                }
            });
        }
        scope.spawn(|| edit(&client, &net, &gross).expect("the lock should stay held"));
    });
    println!(
        "net {}, gross {}, no inconsistent reads",
        net.load(Ordering::SeqCst),
        gross.load(Ordering::SeqCst)
    );
    Ok(())
}

/// Reads concurrently with the readers, and upgrades to a write lock only to change the prices.
fn edit(client: &Client, net: &AtomicU64, gross: &AtomicU64) -> quorlock::Result<()> {
    let guard = client.rwlock("example:prices").upgradeable().acquire(())?;
    if net.load(Ordering::SeqCst) < 200 {
        guard.upgrade(())?;
        net.store(200, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(5));
        gross.store(238, Ordering::SeqCst);
        guard.downgrade()?;
        println!("prices updated, readers can continue");
    }
    guard.release()?;
    Ok(())
}
