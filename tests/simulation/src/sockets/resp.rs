//! The server's side of RESP3: parses commands and encodes replies.
//!
//! It shares no code with the engine's encoder and parser, so that a mistake there cannot cancel out here.

use quorlock::testing::protocol::RespValue;

/// The result of parsing the start of a session's input.
pub(super) enum Parsed<'a> {
    /// The arguments of a complete command, and its length in bytes.
    Command(Vec<&'a [u8]>, usize),
    Incomplete,
    Malformed,
}

/// Parses the command that `input` starts with: a non-empty array of bulk strings.
pub(super) fn parse(input: &[u8]) -> Parsed<'_> {
    let mut rest = input;
    match arguments(&mut rest) {
        Ok(args) if args.is_empty() => Parsed::Malformed,
        Ok(args) => Parsed::Command(args, input.len() - rest.len()),
        Err(failure) => failure,
    }
}

fn arguments<'a>(rest: &mut &'a [u8]) -> Result<Vec<&'a [u8]>, Parsed<'a>> {
    let mut args = Vec::new();
    for _ in 0..header(rest, b'*')? {
        let length = header(rest, b'$')?;
        let split = rest.split_at_checked(length + 2);
        let (line, after) = split.ok_or(Parsed::Incomplete)?;
        args.push(line.strip_suffix(b"\r\n").ok_or(Parsed::Malformed)?);
        *rest = after;
    }
    Ok(args)
}

/// Consumes a line such as `$12\r\n` and returns its number.
fn header<'a>(rest: &mut &'a [u8], kind: u8) -> Result<usize, Parsed<'a>> {
    let (first, line) = rest.split_first().ok_or(Parsed::Incomplete)?;
    let count = line.iter().take_while(|byte| byte.is_ascii_digit()).count();
    if *first != kind || count > 9 {
        return Err(Parsed::Malformed);
    }
    match line.split_at(count) {
        (digits @ [_, ..], [b'\r', b'\n', after @ ..]) => {
            *rest = after;
            let add = |number, digit: &u8| number * 10 + usize::from(digit - b'0');
            Ok(digits.iter().fold(0, add))
        }
        (_, [] | [b'\r']) => Err(Parsed::Incomplete),
        _ => Err(Parsed::Malformed),
    }
}

/// A reply, including the RESP3 types that the embedded store never returns.
pub(super) enum Reply {
    Value(RespValue),
    Map(Vec<(&'static str, RespValue)>),
    /// A verbatim string, as `INFO` and `CLIENT INFO` return it.
    Verbatim(String),
    /// A Pub/Sub message or confirmation.
    Push(Vec<RespValue>),
}

impl Reply {
    /// Creates an error reply.
    pub(super) fn error(code: &str, message: &str) -> Self {
        Reply::Value(RespValue::Error(code.to_owned(), message.to_owned()))
    }

    /// Creates an integer reply.
    pub(super) fn count(count: usize) -> Self {
        Reply::Value(RespValue::Int(count as i64))
    }

    /// Appends the encoded reply to `out`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Reply::Value(value) => encode(value, out),
            Reply::Map(fields) => {
                line(out, '%', fields.len());
                for (name, value) in fields {
                    encode(&bulk(name), out);
                    encode(value, out);
                }
            }
            Reply::Verbatim(text) => {
                line(out, '=', text.len() + 4);
                out.extend_from_slice(format!("txt:{text}\r\n").as_bytes());
            }
            Reply::Push(items) => {
                line(out, '>', items.len());
                items.iter().for_each(|item| encode(item, out));
            }
        }
    }
}

/// Creates a bulk string.
pub(super) fn bulk(bytes: impl AsRef<[u8]>) -> RespValue {
    RespValue::Bytes(bytes.as_ref().to_vec())
}

fn encode(value: &RespValue, out: &mut Vec<u8>) {
    match value {
        RespValue::Nil => out.extend_from_slice(b"_\r\n"),
        RespValue::Okay => out.extend_from_slice(b"+OK\r\n"),
        RespValue::Int(number) => line(out, ':', number),
        RespValue::Bytes(bytes) => {
            line(out, '$', bytes.len());
            out.extend_from_slice(bytes);
            out.extend_from_slice(b"\r\n");
        }
        RespValue::List(items) => {
            line(out, '*', items.len());
            items.iter().for_each(|item| encode(item, out));
        }
        RespValue::Error(code, message) => line(out, '-', format_args!("{code} {message}")),
        RespValue::Other => unreachable!("the embedded store returns no such value"),
    }
}

fn line(out: &mut Vec<u8>, kind: char, content: impl std::fmt::Display) {
    use std::io::Write;
    write!(out, "{kind}{content}\r\n").expect("writing to a Vec cannot fail");
}
