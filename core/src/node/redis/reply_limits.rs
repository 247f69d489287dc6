//! Enforces size and nesting limits on RESP replies before they reach the parser.
//!
//! The `redis` crate's parser allocates whatever length a reply announces and recurses into nested replies. A broken or
//! hostile server could exhaust the client's memory or stack that way. [`Scanner`] follows the framing of the byte
//! stream, finds the end of each reply, and rejects replies that exceed the limits below.

use std::fmt;

/// The maximum size of a bulk string. A longer one is replaced with an empty string instead of failing the connection,
/// because another application may have stored a large value under a lock's key.
const BULK_BYTES_MAX: usize = 256 * 1024;
/// The maximum size of a one-line value, such as a status or an error.
const LINE_BYTES_MAX: usize = 16 * 1024;
/// The maximum size of a reply, including its nested values.
const REPLY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum number of elements in a reply, summed over all of its aggregates.
const ELEMENTS_MAX: usize = 64 * 1024;
/// The maximum nesting depth of aggregates (arrays, maps and sets).
const DEPTH_MAX: usize = 8;

/// A description of how the server violated the protocol or a limit. Never contains data from the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Violation(&'static str);

impl Violation {
    /// The server sent more replies than it received commands.
    pub(super) const UNSOLICITED: Violation = Violation("unsolicited reply");
    /// The reply has valid framing, but the parser rejected it.
    pub(super) const UNPARSABLE: Violation = Violation("unparsable reply");
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Violation {}

/// An incremental scanner for a stream of RESP replies. The input may be split at any byte.
#[derive(Debug)]
pub(super) struct Scanner {
    state: State,
    /// The number of elements that each open aggregate still expects. Only the first `depth` entries are in use.
    remaining: [usize; DEPTH_MAX],
    depth: usize,
    bytes: usize,
    elements: usize,
    /// Whether the previous input ended inside a bulk string's length header, which has not been copied to `out` yet.
    is_length_withheld: bool,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// Before the type byte of a value.
    Start,
    /// Inside a length header, which ends with CRLF.
    Length {
        kind: u8,
        value: usize,
        digits: usize,
        negative: bool,
        cr: bool,
    },
    /// Inside a one-line value.
    Line { bytes: usize, cr: bool },
    /// Inside the payload of a bulk string.
    Bulk { left: usize },
    /// Inside the payload of an oversized bulk string, which is discarded.
    Skipped { left: usize },
    /// At the CRLF after a bulk string's payload.
    BulkEnd { cr: bool },
}

impl Scanner {
    pub(super) fn new() -> Self {
        let missing = [0; DEPTH_MAX];
        Scanner {
            state: State::Start,
            remaining: missing,
            depth: 0,
            bytes: 0,
            elements: 0,
            is_length_withheld: false,
        }
    }

    /// Returns true if the next byte starts a new reply.
    pub(super) fn is_at_reply_start(&self) -> bool {
        self.bytes == 0
    }

    /// Consumes `bytes` up to the end of one reply or push message, and appends the bytes to parse to `out`.
    ///
    /// Returns the number of bytes consumed and whether the reply is complete. After an error, close the connection.
    pub(super) fn feed(
        &mut self,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(usize, bool), Violation> {
        let (mut ended, mut at, mut passed_on) = (false, 0, 0);
        // The offset of an incomplete bulk string length header, if there is one.
        let mut length_at = self.is_length_withheld.then_some(0);
        while at < bytes.len() && !ended {
            if let State::Bulk { left } | State::Skipped { left } = &mut self.state {
                let taken = (*left).min(bytes.len() - at);
                *left -= taken;
                at += taken;
                let is_over = *left == 0;
                match self.state {
                    State::Skipped { .. } => passed_on = at,
                    _ => self.count_bytes(taken)?,
                }
                if is_over {
                    self.state = State::BulkEnd { cr: false };
                }
                continue;
            }
            self.count_bytes(1)?;
            let withheld = self.is_length_withheld;
            ended = self.step(bytes[at])? && self.end_value();
            at += 1;
            if ended {
                *self = Scanner::new();
            }
            if matches!(self.state, State::Length { kind: b'$', .. }) {
                length_at = length_at.or(Some(at - 1));
            } else if let Some(begins) = length_at.take() {
                self.is_length_withheld = false;
                let length = match self.state {
                    State::Skipped { .. } => "0".to_owned(),
                    _ if !withheld => continue,
                    State::Bulk { left } => left.to_string(),
                    State::BulkEnd { .. } => "0".to_owned(),
                    _ => "-1".to_owned(),
                };
                out.extend_from_slice(&bytes[passed_on..begins]);
                out.extend_from_slice(format!("${length}\r\n").as_bytes());
                passed_on = at;
            }
        }
        // Withhold an incomplete header: if the string turns out to be oversized, its length is rewritten to 0.
        self.is_length_withheld = length_at.is_some();
        out.extend_from_slice(&bytes[passed_on..length_at.unwrap_or(at)]);
        Ok((at, ended))
    }

    fn count_bytes(&mut self, more: usize) -> Result<(), Violation> {
        self.bytes += more;
        if self.bytes > REPLY_BYTES_MAX {
            Err(Violation("reply too large"))
        } else {
            Ok(())
        }
    }

    /// Consumes one byte. Returns true if the byte completes a scalar or an empty aggregate.
    fn step(&mut self, byte: u8) -> Result<bool, Violation> {
        match &mut self.state {
            State::Start => self.begin(byte).map(|()| false),
            State::Length {
                cr: true,
                kind,
                value,
                digits,
                negative,
            } => {
                if byte != b'\n' || *digits == 0 {
                    return Err(Violation("malformed length"));
                }
                let (kind, value, negative) = (*kind, *value, *negative);
                self.length(kind, value, negative)
            }
            State::Length {
                value,
                digits,
                negative,
                cr,
                ..
            } => {
                match byte {
                    b'\r' => *cr = true,
                    b'-' if *digits == 0 && !*negative => *negative = true,
                    // Nine digits exceed every limit and cannot overflow.
                    b'0'..=b'9' if *digits < 9 => {
                        *value = *value * 10 + usize::from(byte - b'0');
                        *digits += 1;
                    }
                    _ => return Err(Violation("malformed length")),
                }
                Ok(false)
            }
            State::Line { bytes, cr } => {
                if *cr && byte == b'\n' {
                    return Ok(true);
                }
                *cr = byte == b'\r';
                *bytes += 1;
                if *bytes > LINE_BYTES_MAX {
                    Err(Violation("line too long"))
                } else {
                    Ok(false)
                }
            }
            State::BulkEnd { cr } => match (*cr, byte) {
                (false, b'\r') => {
                    *cr = true;
                    Ok(false)
                }
                (true, b'\n') => Ok(true),
                _ => Err(Violation("unterminated bulk string")),
            },
            State::Bulk { .. } | State::Skipped { .. } => Err(Violation("unreachable state")),
        }
    }

    fn begin(&mut self, kind: u8) -> Result<(), Violation> {
        self.state = match kind {
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => State::Line {
                bytes: 0,
                cr: false,
            },
            b'$' | b'=' | b'!' | b'*' | b'%' | b'~' | b'|' | b'>' => State::Length {
                kind,
                value: 0,
                digits: 0,
                negative: false,
                cr: false,
            },
            _ => return Err(Violation("unknown type of reply")),
        };
        if kind == b'>' && self.bytes > 1 {
            return Err(Violation("push inside a reply"));
        }
        Ok(())
    }

    /// Handles a complete length header. Returns true if the header is the whole value: a null or an empty aggregate.
    fn length(&mut self, kind: u8, value: usize, negative: bool) -> Result<bool, Violation> {
        if negative {
            // RESP2 encodes null as `$-1` or `*-1`. Any other negative length is invalid.
            let nothing = value == 1 && matches!(kind, b'$' | b'*');
            return if nothing {
                Ok(true)
            } else {
                Err(Violation("negative length"))
            };
        }
        if matches!(kind, b'$' | b'=' | b'!') {
            let is_long = value > BULK_BYTES_MAX || self.bytes + value > REPLY_BYTES_MAX;
            if is_long && kind != b'$' {
                return Err(Violation("text too long"));
            }
            self.state = if is_long {
                State::Skipped { left: value }
            } else if value == 0 {
                State::BulkEnd { cr: false }
            } else {
                State::Bulk { left: value }
            };
            return Ok(false);
        }
        let elements = match kind {
            b'%' => value * 2,
            // An attribute map is followed by the value that it annotates.
            b'|' => value * 2 + 1,
            b'>' if value == 0 => return Err(Violation("empty push")),
            _ => value,
        };
        self.elements += elements;
        if self.elements > ELEMENTS_MAX {
            return Err(Violation("too many elements"));
        }
        if elements == 0 {
            return Ok(true);
        }
        if self.depth == DEPTH_MAX {
            return Err(Violation("nested too deep"));
        }
        self.remaining[self.depth] = elements;
        self.depth += 1;
        self.state = State::Start;
        Ok(false)
    }

    /// Counts a completed value and closes the aggregates that it fills. Returns true if the whole reply is complete.
    fn end_value(&mut self) -> bool {
        self.state = State::Start;
        while let Some(level) = self.depth.checked_sub(1) {
            self.remaining[level] -= 1;
            if self.remaining[level] > 0 {
                return false;
            }
            self.depth = level;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds all of `bytes` and returns the number of completed replies and push messages.
    fn feed(scanner: &mut Scanner, bytes: &[u8], out: &mut Vec<u8>) -> Result<usize, Violation> {
        let (mut at, mut replies) = (0, 0);
        while at < bytes.len() {
            let (taken, ended) = scanner.feed(&bytes[at..], out)?;
            at += taken;
            replies += usize::from(ended);
            assert!(ended || at == bytes.len(), "{bytes:?}");
            assert!(!ended || scanner.is_at_reply_start(), "{bytes:?}");
        }
        Ok(replies)
    }

    fn scan(bytes: &[u8]) -> Result<usize, Violation> {
        feed(&mut Scanner::new(), bytes, &mut Vec::new())
    }

    #[test]
    fn every_type_is_scanned_whole_and_byte_by_byte() {
        let cases: &[(&[u8], usize)] = &[
            (b"+OK\r\n", 1),
            (b"-ERR no\r\n:12\r\n$5\r\nhe\r\nl\r\n", 3),
            (b"$-1\r\n*-1\r\n_\r\n", 3),
            (b"$0\r\n\r\n*0\r\n%0\r\n~0\r\n", 4),
            (b"*2\r\n*1\r\n:1\r\n%1\r\n+a\r\n*0\r\n+next\r\n", 2),
            (b"%2\r\n+a\r\n:1\r\n+b\r\n~1\r\n,1.5\r\n", 1),
            (b"#t\r\n(123\r\n=7\r\ntxt:abc\r\n!3\r\nERR\r\n", 4),
            (b">3\r\n$7\r\nmessage\r\n+c\r\n+p\r\n:1\r\n", 2),
            (b"|1\r\n+a\r\n+b\r\n:1\r\n:2\r\n", 2),
            (b"+a\rb\r\r\n", 1),
            (b"*3\r\n:1\r\n", 0),
        ];
        for (bytes, replies) in cases {
            assert_eq!(scan(bytes), Ok(*replies), "{bytes:?}");
            let mut scanner = Scanner::new();
            let mut count = 0;
            for byte in *bytes {
                count += feed(&mut scanner, &[*byte], &mut Vec::new()).expect("valid");
            }
            assert_eq!(count, *replies, "{bytes:?}");
        }
    }

    #[test]
    fn invalid_input_is_rejected_before_parsing() {
        let deep = b"*1\r\n".repeat(DEPTH_MAX + 1);
        let wide = format!("*{}\r\n", ELEMENTS_MAX + 1);
        let sum = format!(
            "*2\r\n*{0}\r\n{1}*{0}\r\n",
            ELEMENTS_MAX / 2,
            ":1\r\n".repeat(ELEMENTS_MAX / 2)
        );
        let map = format!("%{}\r\n", ELEMENTS_MAX / 2 + 1);
        let text = format!("={}\r\n", BULK_BYTES_MAX + 1);
        let line = vec![b'+'; LINE_BYTES_MAX + 2];
        let cases: &[&[u8]] = &[
            b"HTTP/1.1 400\r\n",
            b"\r\n",
            b"\0",
            b"$-2\r\n",
            b"*-9\r\n",
            b"%-1\r\n",
            b">-1\r\n",
            b">0\r\n",
            b"$99999999999999999999\r\n",
            b"*999999999\r\n",
            b"$ 5\r\n",
            b"$+5\r\n",
            b"$--1\r\n",
            b"$\r\n",
            b"$-\r\n",
            b"$5\n",
            b"$5\rx",
            b"$?\r\n",
            b"$2\r\nabcd",
            b"$2\r\nab\rx",
            b"*1\r\n>1\r\n",
            b"=-1\r\n",
            &deep,
            wide.as_bytes(),
            sum.as_bytes(),
            map.as_bytes(),
            text.as_bytes(),
            &line,
        ];
        for bytes in cases {
            assert!(
                scan(bytes).is_err(),
                "{:?}",
                String::from_utf8_lossy(&bytes[..bytes.len().min(40)])
            );
        }
    }

    #[test]
    fn values_at_the_limits_are_accepted() {
        let mut bulk = format!("${BULK_BYTES_MAX}\r\n").into_bytes();
        bulk.resize(bulk.len() + BULK_BYTES_MAX, b'x');
        bulk.extend(b"\r\n");
        assert_eq!(scan(&bulk), Ok(1));
        assert_eq!(
            scan(format!("*{ELEMENTS_MAX}\r\n{}", ":1\r\n".repeat(ELEMENTS_MAX)).as_bytes()),
            Ok(1)
        );
        let nested = [b"*1\r\n".repeat(DEPTH_MAX), b":1\r\n".to_vec()].concat();
        assert_eq!(scan(&nested), Ok(1));
    }

    #[test]
    fn strings_that_are_too_long_are_empty() {
        let bulk = |bytes: usize| {
            [
                format!("${bytes}\r\n").as_bytes(),
                &vec![b'x'; bytes],
                b"\r\n",
            ]
            .concat()
        };
        let long = [&bulk(BULK_BYTES_MAX + 1), &b"+next\r\n"[..]].concat();
        let large = bulk(BULK_BYTES_MAX - 100);
        let fit = REPLY_BYTES_MAX / BULK_BYTES_MAX;
        let list = |last: &[u8]| {
            let head = format!("*{}\r\n", fit + 1);
            [head.as_bytes(), &large.repeat(fit), last].concat()
        };
        let cases = [
            (long, b"$0\r\n\r\n+next\r\n".to_vec(), 2),
            (list(b":1\r\n"), list(b":1\r\n"), 1),
            (list(&large), list(b"$0\r\n\r\n"), 1),
        ];
        for (bytes, expected, replies) in cases {
            for piece in [1, 7, 16 * 1024, bytes.len()] {
                let (mut scanner, mut read, mut count) = (Scanner::new(), Vec::new(), 0);
                for piece in bytes.chunks(piece) {
                    let mut out = Vec::new();
                    count += feed(&mut scanner, piece, &mut out).expect("valid");
                    read.extend(out);
                }
                assert!(read == expected && count == replies, "in pieces of {piece}");
            }
        }
    }

    #[test]
    fn random_bytes_never_panic_and_pieces_make_no_difference() {
        // Xorshift with a fixed seed, so that every run has the same input.
        let mut seed = 0x9E37_79B9_7F4A_7C15_u64;
        let mut random = move || {
            seed ^= seed << 13;
            seed ^= seed >> 7;
            seed ^= seed << 17;
            seed
        };
        let alphabet = b"+-:$*%~>|=!_#,(0123456789\r\n\r\n\r\nab";
        for _ in 0..20_000 {
            let length = (random() % 60) as usize;
            let letter = |number: u64| alphabet[(number % alphabet.len() as u64) as usize];
            let bytes: Vec<u8> = (0..length).map(|_| letter(random())).collect();
            let (mut read, mut read_in_pieces) = (Vec::new(), Vec::new());
            let whole = feed(&mut Scanner::new(), &bytes, &mut read);
            let mut scanner = Scanner::new();
            let mut count = 0;
            let pieces = bytes.iter().try_for_each(|byte| {
                let mut out = Vec::new();
                count += feed(&mut scanner, &[*byte], &mut out)?;
                read_in_pieces.extend(out);
                Ok(())
            });
            assert_eq!(whole, pieces.map(|()| count), "{bytes:?}");
            // An incomplete length header is withheld, so one output may be a prefix of the other.
            let is_same = read.starts_with(&read_in_pieces) || read_in_pieces.starts_with(&read);
            assert!(
                whole.is_err() || is_same,
                "{bytes:?}: {read:?}, {read_in_pieces:?}"
            );
        }
    }
}
