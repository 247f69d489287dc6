//! Runs one fault proxy for each server address in the arguments, for tests in other languages.
//!
//! The first line of output lists the proxies' ports. For each chunk that a client sends, the program then prints
//! `SERVER LENGTH`, a newline and the chunk's bytes. `SERVER` is the position of the server's argument, from 0.
//! All proxies hold their requests until the test writes a line with `pass`, `lose-request` or `lose-reply`.
//! The program exits when its input is closed.

use std::error::Error;
use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};

use quorlock_test_support::{Proxy, Verdict};

fn main() -> Result<(), Box<dyn Error>> {
    let (sender, verdicts) = mpsc::channel();
    let verdicts = Arc::new(Mutex::new(verdicts));
    let mut proxies = Vec::new();
    let mut ports = Vec::new();
    for (server, address) in std::env::args().skip(1).enumerate() {
        let proxy = Proxy::start(address.parse()?);
        let verdicts = Arc::clone(&verdicts);
        proxy.intercept(move |chunk| ask(&verdicts, server, chunk).unwrap_or(Verdict::LoseRequest));
        ports.push(proxy.addr().port().to_string());
        proxies.push(proxy);
    }
    println!("{}", ports.join(" "));
    // Dropping a proxy waits for its thread, which waits for a verdict until `sender` is dropped.
    let result = forward_verdicts(sender);
    drop(proxies);
    result
}

/// Prints a chunk and waits for its verdict. Returns `None` if the test has closed a pipe.
fn ask(verdicts: &Mutex<Receiver<Verdict>>, server: usize, chunk: &[u8]) -> Option<Verdict> {
    let verdicts = verdicts.lock().ok()?;
    let mut output = io::stdout().lock();
    writeln!(output, "{server} {}", chunk.len()).ok()?;
    output.write_all(chunk).ok()?;
    output.flush().ok()?;
    verdicts.recv().ok()
}

fn forward_verdicts(sender: mpsc::Sender<Verdict>) -> Result<(), Box<dyn Error>> {
    for line in io::stdin().lines() {
        sender.send(match line?.as_str() {
            "pass" => Verdict::Pass,
            "lose-request" => Verdict::LoseRequest,
            "lose-reply" => Verdict::LoseReply,
            other => return Err(format!("unknown verdict {other:?}").into()),
        })?;
    }
    Ok(())
}
