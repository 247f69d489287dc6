//! Serves one connection of the mock server.

use std::io::{self, BufReader};
use std::net::TcpStream;

use super::{Action, MockServerOptions, Phase, Shared};
use crate::{Reply, lock};

/// Answers commands until either side closes the connection.
pub(super) fn serve(shared: &Shared, id: usize, stream: &TcpStream) -> io::Result<()> {
    let greeting = lock(&shared.options).greeting.clone();
    let mut is_open = greeting.perform(stream)?;
    let mut reader = BufReader::new(stream);
    while is_open {
        let command = Reply::read(&mut reader)?.into_command()?;
        lock(&shared.seen).commands.push(command.clone());
        let action = lock(&shared.options).action_for(&command, id);
        is_open = action.perform(stream)?;
    }
    Ok(())
}

impl MockServerOptions {
    fn action_for(&mut self, command: &[Vec<u8>], connection: usize) -> Action {
        let name = command
            .first()
            .map(|name| name.to_ascii_uppercase())
            .unwrap_or_default();
        let phase = match name.as_slice() {
            b"HELLO" => Phase::Hello,
            b"AUTH" | b"SELECT" | b"CLIENT" => Phase::Setup,
            _ => Phase::Commands,
        };
        if self.is_silent_at(phase) {
            return Action::Nothing;
        }
        match phase {
            Phase::Connect | Phase::Hello => {
                // `HELLO` and `CLIENT INFO` report the same id.
                let index = self.numbers.map_or(connection, |of| of(connection) - 1);
                let proper = || Action::Send(self.hello.reply(command, index));
                self.hello_reply.clone().unwrap_or_else(proper)
            }
            Phase::Setup if has_subcommand(command, b"ID") => {
                Action::send(format!(":{}\r\n", connection + 1))
            }
            Phase::Setup => match self.numbers {
                Some(of) if has_subcommand(command, b"INFO") => {
                    let number = of(connection);
                    let info = format!("id={number} addr=127.0.0.1:{number}");
                    Action::send(format!("${}\r\n{info}\r\n", info.len()))
                }
                Some(_) if has_subcommand(command, b"KILL") => Action::send(":0\r\n"),
                _ => Action::send("+OK\r\n"),
            },
            Phase::Commands => (self.answer)(command),
        }
    }
}

/// Returns whether the subcommand of `command` is `what`.
fn has_subcommand(command: &[Vec<u8>], what: &[u8]) -> bool {
    let sub = command.get(1);
    sub.is_some_and(|sub| sub.eq_ignore_ascii_case(what))
}
