//! The protocol of nats servers: lines over plain TCP, the payload of a message behind its line.
//!
//! A nats server knows subjects where others know rooms. What it says is handed to the session as what a Socket.IO server
//! would have said at that point, so that one script serves both: its greeting as the open packet, and the PONG behind each
//! request (see `Dialect`) as the answer to it.

use super::session::{Outbox, Session};
use super::{ClientError, Event, read_whole};

/// The end of a line, and of a payload.
const END: &[u8] = b"\r\n";
/// A line longer than this is none; the greeting is the longest.
const LINE_MAX: usize = 16 * 1024;
/// Servers refuse payloads of more than 1 MB unless told otherwise.
const PAYLOAD_MAX: usize = 64 << 20;

/// One connection to a nats server.
#[derive(Debug, Default)]
pub(super) struct Nats {
    stage: Stage,
    /// Bytes of an unfinished line or payload; empty nearly always.
    rest: Vec<u8>,
    out: Vec<u8>,
}

/// What the server has said.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Nothing,
    Greeting,
    /// It answered the first request, which connects; the next one joins.
    Welcome,
}

impl Nats {
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Bytes and text are the same to it.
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
        self.rest = read_whole(rest, bytes, |bytes| self.read(bytes, session, on_event))?;
        Ok(())
    }

    /// Reads everything that is whole; the number of bytes that took.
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
            let (line, behind) = (rest[..end].trim_ascii_end(), &rest[end + 1..]);
            if let Some(head) = line.strip_prefix(b"MSG ") {
                let length = payload_length(head).ok_or(ClientError::Packet)?;
                let Some(payload) = behind.get(..length + END.len()) else { return Ok(used) };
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
            (b"INFO", Stage::Nothing) => (Stage::Greeting, b"0"),
            // News of its cluster.
            (b"INFO", Stage::Greeting | Stage::Welcome) => return Ok(()),
            (b"PONG", Stage::Greeting) => (Stage::Welcome, b"40"),
            (b"PONG", Stage::Welcome) => (Stage::Welcome, b"430[]"),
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

/// The last word of a message's line.
fn payload_length(head: &[u8]) -> Option<usize> {
    let digits = head.rsplit(|byte| *byte == b' ').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok().filter(|length| *length <= PAYLOAD_MAX)
}
