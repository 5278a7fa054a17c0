//! The Redis wire protocol (RESP2): encodes commands and parses replies.
//!
//! The maintained Redis client crates buffer subscription messages in unbounded queues and trust every length. Here a
//! message is read only after the previous one was handled, so the backlog stays in Redis, which limits it.
//!
//! Invariants:
//! - A part larger than the limit is never buffered. It is skipped as it arrives (`Part::TooLarge`).
//! - A reply is at most a flat list. The one command that returns a list of lists has them flattened.
//! - Any input parses to replies or an error.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The most parts in a list.
const PARTS_MAX: i64 = 16;
/// The maximum length in bytes of a protocol line: a type and length header, a status or an error.
const LINE_MAX: usize = 4_096;

/// After a bulk string larger than this, the read buffer is reallocated, so that the large allocation is freed with the
/// string.
const REUSED_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A bulk string or a status.
    Bytes(Bytes),
    Integer(i64),
    Error(Bytes),
    Null,
    /// A bulk string that exceeded the limit and was skipped, with its size.
    TooLarge(usize),
}

/// The parts of a reply. There is exactly one unless the reply is a list.
pub(crate) type Reply = Vec<Part>;

/// The input is not valid RESP, so the connection cannot be read further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reply is not valid in the Redis protocol")]
pub(crate) struct NotRedis;

pub(crate) fn put_command(out: &mut impl BufMut, args: &[&[u8]]) {
    out.put_slice(format!("*{}\r\n", args.len()).as_bytes());
    for word in args {
        out.put_slice(format!("${}\r\n", word.len()).as_bytes());
        out.put_slice(word);
        out.put_slice(b"\r\n");
    }
}

/// An incremental parser of Redis replies.
#[derive(Debug)]
pub(crate) struct Replies {
    buffer: BytesMut,
    /// The maximum size of a part in bytes.
    limit: usize,
    /// The remaining bytes of an oversized part, which are discarded.
    skip: usize,
    /// The parts of an incomplete list so far, and its total length.
    list: Option<(Reply, usize)>,
    /// The lengths that a list may have.
    lengths: RangeInclusive<i64>,
    /// Whether the parts of an inner list count as parts of the outer one. Otherwise it is an error.
    flattens: bool,
}

impl Replies {
    pub(crate) fn new(limit: usize) -> Replies {
        Replies { buffer: BytesMut::new(), limit, skip: 0, list: None, lengths: 1..=PARTS_MAX, flattens: false }
    }

    /// Changes the limit for the parts that follow.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Accepts lists of up to `parts` parts. An empty one is returned as [`Part::Null`].
    pub(crate) fn allow_lists(&mut self, parts: u16) {
        self.lengths = 0..=parts.into();
    }

    /// Accepts lists of lists with up to `parts` parts in all, and returns each as one list. With `None`, accepts only
    /// the short, flat lists of a new parser.
    pub(crate) fn flatten_lists(&mut self, parts: Option<u16>) {
        self.lengths = parts.map_or(1..=PARTS_MAX, |parts| 0..=parts.into());
        self.flattens = parts.is_some();
    }

    /// The buffer to append received bytes to. Afterwards, call [`Replies::poll`] until it returns `None`.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns the next reply if it is complete.
    ///
    /// # Errors
    /// The input is invalid. The caller must close the connection.
    pub(crate) fn poll(&mut self) -> Result<Option<Reply>, NotRedis> {
        loop {
            let skipped = self.skip.min(self.buffer.len());
            self.buffer.advance(skipped);
            self.skip -= skipped;
            if self.skip > 0 {
                return Ok(None);
            }
            let Some(part) = self.part()? else { return Ok(None) };
            let Some((mut parts, count)) = self.list.take() else { return Ok(Some(vec![part])) };
            parts.push(part);
            if parts.len() == count {
                return Ok(Some(parts));
            }
            self.list = Some((parts, count));
        }
    }

    /// Parses the next part, consuming a list header if one comes first.
    fn part(&mut self) -> Result<Option<Part>, NotRedis> {
        loop {
            let Some(end) = self.buffer.windows(2).take(LINE_MAX).position(|two| two == b"\r\n") else {
                return if self.buffer.len() > LINE_MAX { Err(NotRedis) } else { Ok(None) };
            };
            let (kind, rest) = self.buffer[..end].split_first().ok_or(NotRedis)?;
            let number = || std::str::from_utf8(rest).ok().and_then(|digits| digits.parse().ok()).ok_or(NotRedis);
            let (kind, number) = (*kind, if b"+-".contains(kind) { 0_i64 } else { number()? });
            match kind {
                b'*' if self.list.is_none() && self.lengths.contains(&number) => {
                    if number == 0 {
                        return Ok(Some(self.line(end, |_| Part::Null)));
                    }
                    self.buffer.advance(end + 2);
                    self.list = Some((Vec::new(), usize::try_from(number).map_err(|_| NotRedis)?));
                }
                b'*' if self.flattens && number == 0 => return Ok(Some(self.line(end, |_| Part::Null))),
                b'*' if self.flattens && number > 0 => {
                    let (_, count) = self.list.as_mut().ok_or(NotRedis)?;
                    let total = i64::try_from(*count).ok().and_then(|count| count.checked_add(number - 1));
                    let total = total.filter(|total| self.lengths.contains(total)).ok_or(NotRedis)?;
                    *count = usize::try_from(total).map_err(|_| NotRedis)?;
                    self.buffer.advance(end + 2);
                }
                b'$' if number >= 0 => return self.bytes(end + 2, usize::try_from(number).map_err(|_| NotRedis)?),
                b'$' => return Ok(Some(self.line(end, |_| Part::Null))),
                b':' => return Ok(Some(self.line(end, |_| Part::Integer(number)))),
                b'+' => return Ok(Some(self.line(end, Part::Bytes))),
                b'-' => return Ok(Some(self.line(end, Part::Error))),
                _ => return Err(NotRedis),
            }
        }
    }

    /// Consumes a line and builds a part from its content.
    fn line(&mut self, end: usize, part: impl FnOnce(Bytes) -> Part) -> Part {
        let line = self.buffer.split_to(end + 2).freeze();
        part(line.slice(1..end))
    }

    /// Parses a bulk string of `length` bytes that follows a header of `head` bytes and ends with CRLF.
    fn bytes(&mut self, head: usize, length: usize) -> Result<Option<Part>, NotRedis> {
        if length > self.limit {
            self.buffer.advance(head);
            self.skip = length.checked_add(2).ok_or(NotRedis)?;
            return Ok(Some(Part::TooLarge(length)));
        }
        let missing = (head + length + 2).saturating_sub(self.buffer.len());
        if missing > 0 {
            self.buffer.reserve(missing);
            return Ok(None);
        }
        self.buffer.advance(head);
        let bytes = self.buffer.split_to(length).freeze();
        if self.buffer.starts_with(b"\r\n") {
            self.buffer.advance(2);
            if length > REUSED_BYTES_MAX {
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            Ok(Some(Part::Bytes(bytes)))
        } else {
            Err(NotRedis)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes(text: &'static str) -> Part {
        Part::Bytes(Bytes::from_static(text.as_bytes()))
    }

    /// Parses `wire` in chunks of `piece` bytes and returns all replies.
    fn read(wire: &[u8], piece: usize) -> Result<Vec<Reply>, NotRedis> {
        let (mut replies, mut all) = (Replies::new(16), Vec::new());
        for piece in wire.chunks(piece) {
            replies.buffer().put_slice(piece);
            while let Some(reply) = replies.poll()? {
                all.push(reply);
            }
            assert!(replies.buffer().len() <= LINE_MAX + 32, "more is buffered than the limit allows");
        }
        Ok(all)
    }

    #[test]
    fn replies_do_not_depend_on_how_the_input_is_split() {
        let wire = b"+OK\r\n:-3\r\n-ERR no\r\n$-1\r\n$0\r\n\r\n*3\r\n$7\r\nmessage\r\n$4\r\nne\r\n\r\n:1\r\n+PONG\r\n";
        let list = vec![bytes("message"), bytes("ne\r\n"), Part::Integer(1)];
        let error = Part::Error(Bytes::from_static(b"ERR no"));
        let single = [bytes("OK"), Part::Integer(-3), error, Part::Null, bytes("")].map(|part| vec![part]);
        let expected: Vec<Reply> = single.into_iter().chain([list, vec![bytes("PONG")]]).collect();
        for piece in 1..=wire.len() {
            assert_eq!(read(wire, piece), Ok(expected.clone()), "{piece} bytes at once");
        }
    }

    #[test]
    fn an_oversized_part_is_skipped_without_buffering() {
        let wire = [b"*2\r\n$6\r\nbefore\r\n$100000\r\n", vec![b'x'; 100_000].as_slice(), b"\r\n+next\r\n"].concat();
        let expected = vec![vec![bytes("before"), Part::TooLarge(100_000)], vec![bytes("next")]];
        for piece in [1, 1_000] {
            assert_eq!(read(&wire, piece), Ok(expected.clone()));
        }
    }

    #[test]
    fn invalid_resp_is_refused() {
        for wire in
            ["HTTP/1.1 400 Bad Request\r\n", "*1\r\n*1\r\n", "*99\r\n", "$x\r\n", "\r\n", "$2\r\nabcd", "*0\r\n"]
        {
            assert_eq!(read(wire.as_bytes(), 100), Err(NotRedis), "{wire:?}");
        }
        assert_eq!(read(&[b'+'; 5_000], 100), Err(NotRedis));
    }

    proptest! {
        #[test]
        fn a_command_reads_back_as_a_list(args in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..16), 1..9)) {
            let mut wire = Vec::new();
            put_command(&mut wire, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
            let list = args.into_iter().map(|word| Part::Bytes(word.into())).collect();
            prop_assert_eq!(read(&wire, 7), Ok(vec![list]));
        }
    }
}
