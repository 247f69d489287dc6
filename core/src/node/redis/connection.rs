//! A RESP connection: buffers outgoing commands, parses incoming replies and dispatches Pub/Sub messages.
//!
//! This is the only file that uses the `redis` crate, and only for its parser. The crate's own connection costs a
//! future, a channel and several copies for each batch. Here a command is appended to one buffer, so commands stay in
//! order and dropping a future cannot remove one.
//!
//! A connection has no task. Its owner polls it, and matches replies to commands by their order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use redis::{Parser, PushKind, Value};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::config::Login;
use crate::error::{Fault, FaultClass};
use crate::node::redis::reply_limits::{Scanner, Violation};
use crate::node::redis::transport::tls_error_message;
use crate::protocol::{Encoded, Frame, RespValue, classify};
use crate::types::{InjectedBug, InjectedBugs};

/// A byte stream to a server: TCP, TLS or a Unix socket.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A callback that receives the payload of each Pub/Sub message.
pub(super) type OnMessage = Box<dyn Fn(&[u8]) + Send>;

/// The maximum number of bytes in one read.
const READ_BYTES: usize = 16 * 1024;
/// The capacity to which a buffer shrinks after a large command or reply.
const BUFFER_CAPACITY_MAX: usize = 64 * 1024;

/// A connection to a server. It makes progress only while its owner calls [`Connection::poll_replies`].
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// The write buffer. The first `written` bytes have been sent.
    out: Vec<u8>,
    written: usize,
    scanner: Scanner,
    parser: Parser,
    /// The bytes received so far of an incomplete reply.
    partial_value: Vec<u8>,
    /// The number of replies that the server owes. An extra reply is a protocol error, because it would be mistaken for
    /// the reply to the next command.
    expected_replies: usize,
    replies: VecDeque<RespValue>,
    /// Whether a `SUBSCRIBE` or `UNSUBSCRIBE` is pending. RESP3 confirms those with a push message instead of a reply.
    subscribing: bool,
    channel: String,
    /// Whether `on_message` receives messages from every subscribed channel, and not only from `channel`.
    has_all_channels: bool,
    on_message: OnMessage,
    /// The error of a failed write. Replies that have already arrived can still be read.
    write_error: Option<Fault>,
    /// Whether the last flush left nothing in the stream's own buffer.
    is_flushed: bool,
    pub(super) bugs: InjectedBugs,
}

impl Connection {
    /// Wraps `stream` without sending anything. Messages on `channel` are passed to `on_message`.
    pub(super) fn new(stream: Box<dyn Stream>, channel: String, on_message: OnMessage) -> Self {
        Connection {
            stream,
            out: Vec::new(),
            written: 0,
            scanner: Scanner::new(),
            parser: Parser::new(),
            partial_value: Vec::new(),
            expected_replies: 0,
            replies: VecDeque::new(),
            subscribing: false,
            channel,
            has_all_channels: false,
            on_message,
            write_error: None,
            is_flushed: true,
            bugs: InjectedBugs::default(),
        }
    }

    /// Creates a connection that passes the messages of every subscribed channel to `on_message`.
    pub(super) fn on_all_channels(stream: Box<dyn Stream>, on_message: OnMessage) -> Self {
        Connection {
            has_all_channels: true,
            ..Connection::new(stream, String::new(), on_message)
        }
    }

    /// Sends `HELLO 3`, which authenticates and switches to RESP3. Returns the server's reply.
    pub(super) async fn log_in(&mut self, login: &Login) -> Result<RespValue, Fault> {
        let mut hello = vec!["HELLO", "3"];
        if *login != Login::default() {
            let (user, password) = login.user_and_password();
            hello.extend(["AUTH", user, password]);
        }
        let replies = self.exchange(&[Encoded::plain(&hello)]).await;
        match replies.map_err(hello_failed)?.pop() {
            Some(RespValue::Error(code, text)) => {
                let too_old = code == "ERR" && text.starts_with("unknown command");
                let is_login = matches!(&*code, "WRONGPASS" | "NOAUTH");
                let fault = if too_old {
                    classify("NOPROTO", "")
                } else if is_login && login.password.as_ref().is_none_or(String::is_empty) {
                    let why = "the server requires a password, but none is set. Add it to the URL, or set \
                               password_file";
                    Fault::refused(FaultClass::Permission, why)
                } else {
                    hello_failed(classify(&code, &text))
                };
                Err(fault)
            }
            reply => Ok(reply.unwrap_or(RespValue::Other)),
        }
    }

    /// Treats the next subscribe or unsubscribe push message as a reply. Call this before sending either command.
    pub(super) fn expect_subscription(&mut self) {
        self.subscribing = true;
    }

    /// Appends one command to the write buffer. With `with_source`, a script is sent by `EVAL` instead of `EVALSHA`.
    pub(super) fn enqueue(&mut self, encoded: &Encoded, frame: Frame, with_source: bool) {
        encoded.write(frame, with_source, &mut self.out);
        self.expected_replies += 1;
    }

    /// Returns the number of buffered bytes that have not been written.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.out.len() - self.written
    }

    /// Removes and returns the oldest received reply.
    pub(super) fn next_reply(&mut self) -> Option<RespValue> {
        self.replies.pop_front()
    }

    /// Sends `commands` and waits for all their replies. No other command may be outstanding.
    pub(super) async fn exchange(&mut self, commands: &[Encoded]) -> Result<Vec<RespValue>, Fault> {
        let mut count = 0;
        for encoded in commands {
            for frame in encoded.frames() {
                self.enqueue(encoded, frame, true);
                count += 1;
            }
        }
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            match self.next_reply() {
                Some(reply) => replies.push(reply),
                None => poll_fn(|cx| self.poll_replies(cx)).await?,
            }
        }
        self.subscribing = false;
        Ok(replies)
    }

    /// Writes as much as possible without blocking. Returns true if the write buffer is now empty.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) -> bool {
        let sent = match self.write_error {
            None => self.poll_write(cx),
            Some(_) => Poll::Pending,
        };
        if let Poll::Ready(Err(_)) = sent {
            self.write_error = Some(disconnected());
        }
        self.is_flushed = matches!(sent, Poll::Ready(Ok(())));
        self.is_flushed
    }

    /// Returns true if all commands have been passed to the socket.
    pub(super) fn is_written(&self) -> bool {
        self.is_flushed && self.unsent_bytes() == 0
    }

    /// Writes buffered commands and reads from the stream. Returns `Ready(Ok)` when a reply or a message has arrived.
    /// Returns an error only after everything received before the error has been read.
    pub(super) fn poll_replies(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        self.flush(cx);
        loop {
            match self.poll_read(cx) {
                Poll::Ready(Ok(None)) => return Poll::Ready(Err(disconnected())),
                // Only part of a reply has arrived. Keep reading.
                Poll::Ready(Ok(Some(0))) => {}
                Poll::Ready(Ok(Some(_))) => return Poll::Ready(Ok(())),
                Poll::Ready(Err(fault)) => return Poll::Ready(Err(fault)),
                // After a write error, the outstanding replies will never arrive.
                Poll::Pending => {
                    return match &self.write_error {
                        Some(fault) => Poll::Ready(Err(fault.clone())),
                        None => Poll::Pending,
                    };
                }
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.written < self.out.len() {
            while self.written < self.out.len() {
                let unsent = &self.out[self.written..];
                match ready!(Pin::new(&mut self.stream).poll_write(cx, unsent))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    _ if self.bugs.has(InjectedBug::ShortWriteDropsRest) => {
                        self.written = self.out.len()
                    }
                    written => self.written += written,
                }
            }
            self.written = 0;
            self.out.clear();
            self.out.shrink_to(BUFFER_CAPACITY_MAX);
        }
        // TLS buffers bytes internally.
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Reads once. Returns the number of completed values, or `None` at the end of the stream.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<usize>, Fault>> {
        let mut buf = [std::mem::MaybeUninit::uninit(); READ_BYTES];
        let mut buf = ReadBuf::uninit(&mut buf);
        match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf)) {
            Ok(()) if buf.filled().is_empty() => Poll::Ready(Ok(None)),
            Ok(()) => {
                let values = self.consume(buf.filled());
                Poll::Ready(values.map(Some).map_err(|_| protocol_violation()))
            }
            Err(error) => Poll::Ready(Err(match tls_error_message(&error) {
                Some(detail) => Fault::unresolved(FaultClass::Tls, detail),
                None => disconnected(),
            })),
        }
    }

    /// Processes received bytes and returns the number of values that they complete.
    fn consume(&mut self, mut bytes: &[u8]) -> Result<usize, Violation> {
        if self.bugs.has(InjectedBug::SplitReplyDropsStart) {
            self.partial_value.clear();
        }
        let mut values = 0;
        while !bytes.is_empty() {
            let common = self
                .scanner
                .is_at_reply_start()
                .then(|| parse_common_reply(bytes))
                .flatten();
            if let Some((reply, length)) = common {
                self.push_reply(reply)?;
                (values, bytes) = (values + 1, &bytes[length..]);
                continue;
            }
            // Check the limits first, because the parser allocates whatever length a reply announces.
            let (taken, ended) = self.scanner.feed(bytes, &mut self.partial_value)?;
            bytes = &bytes[taken..];
            if ended {
                values += 1;
                self.parse()?;
            }
        }
        Ok(values)
    }

    /// Parses the complete value in `partial_value` and dispatches it as a reply or a Pub/Sub message.
    fn parse(&mut self) -> Result<(), Violation> {
        let value = self.parser.parse_value(&self.partial_value[..]);
        self.partial_value.clear();
        self.partial_value.shrink_to(BUFFER_CAPACITY_MAX);
        match value.map_err(|_| Violation::UNPARSABLE)? {
            Value::Push { kind, data } => match (kind, &data[..]) {
                (PushKind::Message, [Value::BulkString(from), Value::BulkString(payload)])
                    if self.has_all_channels || from == self.channel.as_bytes() =>
                {
                    (self.on_message)(payload);
                }
                (PushKind::Subscribe, _) if !self.subscribing => {
                    return Err(Violation::UNSOLICITED);
                }
                (PushKind::Subscribe | PushKind::Unsubscribe, _) if self.subscribing => {
                    self.subscribing = false;
                    self.push_reply(RespValue::Okay)?;
                }
                _ => {}
            },
            // Some servers deliver messages as RESP2 arrays even after `HELLO 3`.
            Value::Array(items) if self.expected_replies == 0 && !self.channel.is_empty() => {
                match &items[..] {
                    [
                        Value::BulkString(kind),
                        Value::BulkString(from),
                        Value::BulkString(payload),
                    ] if kind == b"message" && from == self.channel.as_bytes() => {
                        (self.on_message)(payload);
                    }
                    _ => return Err(Violation::UNSOLICITED),
                }
            }
            value => self.push_reply(convert(value))?,
        }
        Ok(())
    }

    fn push_reply(&mut self, reply: RespValue) -> Result<(), Violation> {
        self.expected_replies = self
            .expected_replies
            .checked_sub(1)
            .ok_or(Violation::UNSOLICITED)?;
        self.replies.push_back(reply);
        Ok(())
    }
}

/// Parses the most frequent replies without the general parser: simple values, and complete arrays of fewer than 100
/// simple values, such as the reply to merged releases. Returns the value and its length in bytes.
fn parse_common_reply(bytes: &[u8]) -> Option<(RespValue, usize)> {
    let (count, mut length) = match bytes {
        [b'*', digit @ b'0'..=b'9', b'\r', b'\n', ..] => (digit - b'0', 4),
        [b'*', ten @ b'1'..=b'9', one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            (10 * (ten - b'0') + (one - b'0'), 5)
        }
        _ => return parse_simple_value(bytes),
    };
    let mut items = Vec::with_capacity(count.into());
    for _ in 0..count {
        let (item, item_length) = parse_simple_value(&bytes[length..])?;
        items.push(item);
        length += item_length;
    }
    Some((RespValue::List(items), length))
}

/// Parses `OK`, null, or an integer below 100. Returns the value and its length in bytes.
fn parse_simple_value(bytes: &[u8]) -> Option<(RespValue, usize)> {
    match bytes {
        [b':', digit @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Some((RespValue::Int((digit - b'0').into()), 4))
        }
        [b':', ten @ b'0'..=b'9', one @ b'0'..=b'9', b'\r', b'\n', ..] => {
            let number = 10 * (ten - b'0') + (one - b'0');
            Some((RespValue::Int(number.into()), 5))
        }
        [b'_', b'\r', b'\n', ..] => Some((RespValue::Nil, 3)),
        [b'+', b'O', b'K', b'\r', b'\n', ..] => Some((RespValue::Okay, 5)),
        _ => None,
    }
}

/// Adds a likely cause to an error that does not explain why `HELLO` failed.
fn hello_failed(fault: Fault) -> Fault {
    let detail = match fault.class {
        FaultClass::Disconnected => {
            "the server closed the connection without a reply to HELLO 3. If this is a proxy, \
                                     its backend is down or it does not support HELLO and RESP3"
                .to_owned()
        }
        FaultClass::Unknown | FaultClass::Unsupported if !fault.detail.contains("RESP3") => {
            format!(
                "{}, in reply to HELLO 3. The server and any proxy must support HELLO and RESP3",
                fault.detail
            )
        }
        _ => return fault,
    };
    Fault {
        detail: detail.into(),
        ..fault
    }
}

fn disconnected() -> Fault {
    Fault::unresolved(FaultClass::Disconnected, "the server closed the connection")
}

fn protocol_violation() -> Fault {
    Fault::unresolved(
        FaultClass::Protocol,
        "the server sent an invalid, oversized or unexpected reply. Check that the \
         address is that of a Redis or Valkey server",
    )
}

fn convert(value: Value) -> RespValue {
    match value {
        Value::Nil => RespValue::Nil,
        Value::Okay => RespValue::Okay,
        Value::Int(number) => RespValue::Int(number),
        Value::BulkString(bytes) => RespValue::Bytes(bytes),
        Value::VerbatimString { text, .. } => RespValue::Bytes(text.into_bytes()),
        Value::Array(values) | Value::Set(values) => {
            RespValue::List(values.into_iter().map(convert).collect())
        }
        Value::Map(pairs) => RespValue::List(
            pairs
                .into_iter()
                .flat_map(|(key, value)| [convert(key), convert(value)])
                .collect(),
        ),
        Value::ServerError(error) => RespValue::Error(
            error.code().to_owned(),
            error.details().unwrap_or_default().to_owned(),
        ),
        _ => RespValue::Other,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn fast_parser_agrees_with_the_general_parser_or_declines() {
        let long = format!("*12\r\n{}", ":1\r\n".repeat(12));
        for text in ["*0\r\n", "*3\r\n:0\r\n_\r\n+OK\r\n", &long] {
            let general = Parser::new().parse_value(text.as_bytes()).expect("valid");
            let followed = format!("{text}:5\r\n");
            assert_eq!(
                parse_common_reply(followed.as_bytes()),
                Some((convert(general), text.len()))
            );
            for end in 0..text.len() {
                assert_eq!(parse_common_reply(&text.as_bytes()[..end]), None);
            }
        }
        for text in ["*1\r\n*0\r\n", "*2\r\n:1\r\n:100\r\n", "*-1\r\n"] {
            assert_eq!(parse_common_reply(text.as_bytes()), None);
        }
    }

    #[tokio::test]
    async fn replies_do_not_depend_on_read_boundaries() {
        let text = b"+OK\r\n:1\r\n:12\r\n_\r\n$2\r\nab\r\n*2\r\n:1\r\n_\r\n$-1\r\n:0\r\n";
        let bytes = || RespValue::Bytes(b"ab".to_vec());
        let list = || RespValue::List(vec![RespValue::Int(1), RespValue::Nil]);
        for piece in [1, 2, 3, 4, 5, 7, text.len()] {
            let (near, mut far) = tokio::io::duplex(text.len());
            let mut connection = Connection::new(Box::new(near), String::new(), Box::new(|_| {}));
            connection.expected_replies = 8;
            for piece in text.chunks(piece) {
                far.write_all(piece).await.expect("buffer space");
                let _ = poll_fn(|cx| Poll::Ready(connection.poll_replies(cx))).await;
            }
            let (okay, nil, int) = (RespValue::Okay, RespValue::Nil, RespValue::Int);
            let expected = [
                okay,
                int(1),
                int(12),
                nil.clone(),
                bytes(),
                list(),
                nil,
                int(0),
            ];
            let received: Vec<RespValue> = std::iter::from_fn(|| connection.next_reply()).collect();
            assert_eq!(received, expected, "in pieces of {piece}");
            far.write_all(b":1\r\n").await.expect("buffer space");
            let unasked = poll_fn(|cx| connection.poll_replies(cx)).await;
            assert_eq!(unasked, Err(protocol_violation()), "an unsolicited reply");
        }
    }
}
