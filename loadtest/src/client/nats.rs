//! The NATS client protocol: text lines over TCP, with each payload following its `MSG` line.
//!
//! Subjects stand in for rooms. Server lines are translated to Socket.IO packets, so that the same session logic serves
//! both protocols: the first `INFO` becomes the open packet, and the `PONG` after each request becomes its reply.

use super::session::{Outbox, Session};
use super::{ClientError, Event, read_buffered};

/// The end of a line, and of a payload.
const END: &[u8] = b"\r\n";
/// Maximum line length; `INFO` is the longest line in practice.
const LINE_MAX: usize = 16 * 1024;
/// Maximum payload size, well above the server's default limit of 1 MB.
const PAYLOAD_MAX: usize = 64 << 20;

/// One connection to a NATS server.
#[derive(Debug, Default)]
pub(super) struct Nats {
    stage: Stage,
    /// Bytes of an unfinished line or payload; empty nearly always.
    rest: Vec<u8>,
    out: Vec<u8>,
}

/// Progress of the connection handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    AwaitingInfo,
    Connecting,
    /// The server confirmed `CONNECT`; the next `PONG` confirms the subscription.
    Connected,
}

impl Nats {
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// The output buffer. NATS does not distinguish binary from text.
    pub(super) fn outbox(&mut self) -> Outbox<'_> {
        Outbox { out: &mut self.out, put: put_line, put_binary: |out, bytes| put_line(out, &[bytes]) }
    }

    pub(super) fn handle_bytes(
        &mut self,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        let rest = std::mem::take(&mut self.rest);
        self.rest = read_buffered(rest, bytes, |bytes| self.read(bytes, session, on_event))?;
        Ok(())
    }

    /// Handles all complete lines and payloads. Returns the number of bytes consumed.
    fn read(
        &mut self,
        bytes: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<usize, ClientError> {
        let mut used = 0;
        loop {
            let rest = &bytes[used..];
            let Some(end) = memchr::memchr(b'\n', rest) else {
                return if rest.len() > LINE_MAX { Err(ClientError::Packet) } else { Ok(used) };
            };
            let (line, after) = (rest[..end].trim_ascii_end(), &rest[end + 1..]);
            if let Some(head) = line.strip_prefix(b"MSG ") {
                let length = payload_length(head).ok_or(ClientError::Packet)?;
                let Some(payload) = after.get(..length + END.len()) else { return Ok(used) };
                on_event(Event::Message(&payload[..length]));
                used += payload.len();
            } else {
                self.handle_line(line, session, on_event)?;
            }
            used += end + 1;
        }
    }

    fn handle_line(
        &mut self,
        line: &[u8],
        session: &mut Session,
        on_event: &mut impl FnMut(Event<'_>),
    ) -> Result<(), ClientError> {
        let word = line.split(|byte| *byte == b' ').next().unwrap_or_default();
        let (stage, packet): (_, &[u8]) = match (word, self.stage) {
            (b"INFO", Stage::AwaitingInfo) => (Stage::Connecting, b"0"),
            // Later `INFO` lines are cluster updates.
            (b"INFO", Stage::Connecting | Stage::Connected) => return Ok(()),
            (b"PONG", Stage::Connecting) => (Stage::Connected, b"40"),
            (b"PONG", Stage::Connected) => (Stage::Connected, b"430[]"),
            (b"PING", _) => {
                put_line(&mut self.out, &[b"PONG"]);
                return Ok(());
            }
            (b"-ERR", _) => return Err(ClientError::Refused(String::from_utf8_lossy(line).into_owned())),
            _ => return Err(ClientError::Packet),
        };
        self.stage = stage;
        session.handle_packet(packet, self.outbox(), on_event)
    }
}

fn put_line(out: &mut Vec<u8>, parts: &[&[u8]]) {
    parts.iter().chain([&END]).for_each(|part| out.extend_from_slice(part));
}

/// Parses the payload length, which is the last field of a `MSG` line.
fn payload_length(head: &[u8]) -> Option<usize> {
    let digits = head.rsplit(|byte| *byte == b' ').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok().filter(|length| *length <= PAYLOAD_MAX)
}
