//! Implements `quorlock admit`, which lets a restarted node vote immediately.
//!
//! A node that lost its data has forgotten its locks. The restart guard therefore excludes it from quorums until those
//! locks must have expired. Admitting the node skips that wait for all clients.

use crate::arguments::Admit;
use crate::exit;
use crate::failure::Failure;
use crate::output;

/// Admits the node and prints a confirmation.
pub(crate) async fn run(arguments: Admit) -> Result<u8, Failure> {
    let client = arguments.nodes.connect(|builder| builder)?;
    client.admit(&arguments.node).await?;
    // Do not print the argument: the URL may contain a password.
    output::write("admitted: the node can vote now\n")?;
    Ok(exit::OK)
}
