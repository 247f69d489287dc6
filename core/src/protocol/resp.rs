//! RESP, the Redis wire format: an encoder for commands and a type for responses.
//!
//! One engine operation can consist of several Redis commands, called *frames*. Their arguments are encoded once into
//! one buffer, which is shared by all nodes. The start of a frame is added when it is written to a connection, because
//! a script call can be sent as either `EVALSHA` or `EVAL`.

use smallvec::SmallVec;

use crate::protocol::script::Script;

/// One RESP response, in a form that does not depend on the `redis` crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RespValue {
    /// A null.
    Nil,
    /// `+OK`.
    Okay,
    /// An integer.
    Int(i64),
    /// A string.
    Bytes(Vec<u8>),
    /// An array. A map is represented as alternating keys and values.
    List(Vec<RespValue>),
    /// An error: its code, such as `NOPERM`, and the rest of its message.
    Error(String, String),
    /// A type that no Quorlock command returns.
    Other,
}

/// A sequence of encoded Redis commands.
#[derive(Debug, Clone)]
pub struct Encoded {
    /// The arguments of all frames, as RESP bulk strings.
    bytes: Vec<u8>,
    frames: SmallVec<[Frame; 4]>,
}

/// One Redis command within an [`Encoded`].
#[derive(Debug, Clone, Copy)]
pub struct Frame {
    /// The script to call, if any. The frame's arguments are then the number of keys, the keys, and the script's
    /// `ARGV`.
    pub script: Option<&'static Script>,
    arg_count: usize,
    start: usize,
    end: usize,
}

impl Encoded {
    /// Creates an empty sequence.
    pub fn new() -> Self {
        Encoded {
            bytes: Vec::with_capacity(384),
            frames: SmallVec::new(),
        }
    }

    /// Creates a sequence with one plain command.
    pub fn plain(words: &[&str]) -> Self {
        let mut speech = Encoded::new();
        speech.command(words);
        speech
    }

    /// Starts a frame for a plain command. More arguments can be appended.
    pub fn command(&mut self, words: &[&str]) {
        self.begin(None);
        for word in words {
            self.arg(word.as_bytes());
        }
    }

    /// Starts a frame that calls `script` with `keys`. The script's arguments are appended next.
    pub fn call_script<K: AsRef<str>>(
        &mut self,
        script: &'static Script,
        keys: impl ExactSizeIterator<Item = K>,
    ) {
        self.begin(Some(script));
        self.number(keys.len() as u64);
        for key in keys {
            self.arg(key.as_ref().as_bytes());
        }
    }

    /// Puts `ASKING` before the first frame, as a cluster requires after an `ASK` redirection.
    pub(super) fn with_asking(mut self) -> Self {
        self.command(&["ASKING"]);
        self.frames.rotate_right(1);
        self
    }

    fn begin(&mut self, script: Option<&'static Script>) {
        let first = self.bytes.len();
        self.frames.push(Frame {
            script,
            arg_count: 0,
            start: first,
            end: first,
        });
    }

    /// Appends an argument to the last frame.
    pub fn arg(&mut self, word: &[u8]) {
        write_header(&mut self.bytes, b'$', word.len());
        self.bytes.extend_from_slice(word);
        self.end_arg();
    }

    fn end_arg(&mut self) {
        self.bytes.extend_from_slice(b"\r\n");
        if let Some(line) = self.frames.last_mut() {
            line.arg_count += 1;
            line.end = self.bytes.len();
        }
    }

    /// Appends one argument that is the concatenation of `segments`.
    pub fn arg_from_segments(&mut self, pieces: &[&str]) {
        write_header(
            &mut self.bytes,
            b'$',
            pieces.iter().map(|piece| piece.len()).sum(),
        );
        for piece in pieces {
            self.bytes.extend_from_slice(piece.as_bytes());
        }
        self.end_arg();
    }

    /// Appends a decimal number.
    pub fn number(&mut self, number: u64) {
        let mut room = [0; 20];
        self.arg(digits(number, &mut room));
    }

    /// Appends `1` for true, or an empty string for false.
    pub fn flag(&mut self, yes: bool) {
        self.arg(if yes { b"1" } else { b"" });
    }

    /// Returns the frames in order.
    pub fn frames(&self) -> impl ExactSizeIterator<Item = Frame> {
        self.frames.iter().copied()
    }

    /// Decodes the arguments of `frame`, for callers that do not send RESP, such as the embedded server.
    pub fn args_of(&self, line: Frame) -> Vec<&[u8]> {
        let mut rest = &self.bytes[line.start..line.end];
        let mut words = Vec::with_capacity(line.arg_count);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\r') {
            let length = rest[1..end]
                .iter()
                .fold(0, |length, digit| length * 10 + usize::from(digit - b'0'));
            let word = &rest[end + 2..];
            words.push(&word[..length]);
            rest = &word[length + 2..];
        }
        words
    }

    /// Appends `frame` to `out` as a RESP array. A script is called with `EVAL` if `with_text` is true, and with
    /// `EVALSHA` otherwise.
    pub fn write(&self, line: Frame, with_text: bool, out: &mut Vec<u8>) {
        let call = line.script.map(|script| match with_text {
            true => (&b"EVAL"[..], script.body()),
            false => (&b"EVALSHA"[..], script.digest()),
        });
        write_header(
            out,
            b'*',
            line.arg_count + if call.is_some() { 2 } else { 0 },
        );
        if let Some((verb, script)) = call {
            write_bulk(out, verb);
            write_bulk(out, script.as_bytes());
        }
        out.extend_from_slice(&self.bytes[line.start..line.end]);
    }
}

impl Default for Encoded {
    fn default() -> Self {
        Encoded::new()
    }
}

fn write_bulk(out: &mut Vec<u8>, word: &[u8]) {
    write_header(out, b'$', word.len());
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
}

/// Writes the header of an array (`*`) or a bulk string (`$`).
fn write_header(out: &mut Vec<u8>, kind: u8, count: usize) {
    // This runs for every argument, and nearly all lengths have one or two digits.
    let (tens, ones) = (b'0' + (count / 10 % 10) as u8, b'0' + (count % 10) as u8);
    match count {
        0..10 => return out.extend_from_slice(&[kind, ones, b'\r', b'\n']),
        10..100 => return out.extend_from_slice(&[kind, tens, ones, b'\r', b'\n']),
        _ => {}
    }
    let mut room = [0; 23];
    room[21..].copy_from_slice(b"\r\n");
    let first = 20 - digits(count as u64, &mut room[..21]).len();
    room[first] = kind;
    out.extend_from_slice(&room[first..]);
}

/// Formats `number` in decimal at the end of `buffer`, and returns the digits.
fn digits(mut number: u64, room: &mut [u8]) -> &[u8] {
    let mut first = room.len();
    loop {
        first -= 1;
        room[first] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &room[first..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::script;

    fn written(speech: &Encoded, index: usize, with_text: bool) -> String {
        let (mut out, line) = (Vec::new(), speech.frames().nth(index).expect("a line"));
        speech.write(line, with_text, &mut out);
        String::from_utf8(out).expect("text").replace("\r\n", " ")
    }

    #[test]
    fn words_and_lines_keep_their_bounds() {
        let mut speech = Encoded::plain(&["SET", "", "a b"]);
        speech.number(0);
        speech.call_script(&script::DELETE, ["k"].into_iter());
        speech.number(u64::MAX);
        speech.flag(true);
        speech.flag(false);
        assert_eq!(speech.frames().len(), 2);
        let first = speech.frames().next().expect("a line");
        assert_eq!(speech.args_of(first), [&b"SET"[..], b"", b"a b", b"0"]);
        assert_eq!(
            written(&speech, 0, true),
            "*4 $3 SET $0  $3 a b $1 0 ",
            "a line without a script has no text to go with"
        );
        let rest = "$1 1 $1 k $20 18446744073709551615 $1 1 $0  ";
        let digest = script::DELETE.digest();
        assert_eq!(
            written(&speech, 1, false),
            format!("*7 $7 EVALSHA $40 {digest} {rest}")
        );
        let text = script::DELETE.body();
        assert!(written(&speech, 1, true).starts_with(&format!("*7 $4 EVAL ${} ", text.len())));
        assert!(written(&speech, 1, true).ends_with(rest));
    }
}
