//! The messages that frame a client request forwarded through a pipe to the node that has the session.
//!
//! The forwarding node sends an [`Errand`] as the pipe's head. The session's node replies with one [`Word`] in its own
//! pipe frame, optionally preceded by [`Word::Heard`]. The bytes of a POST body, a response body or a WebSocket follow
//! unchanged.
//!
//! As in `message`, encodings never change, and decoding never panics and is bounded.

use bincode::{BorrowDecode, Encode};
use bytes::Bytes;

use super::message::{DecodeError, config, decode_whole};

/// The operation that a client requests on its session. The forwarding node validates the rest of the HTTP request and
/// does not send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum What {
    /// A long-poll for pending packets. The forwarding node finishes the pipe when it has the whole response, or
    /// earlier to get an immediate response. Resetting the pipe reports that the response was lost.
    Poll,
    /// A POST of packets. The body follows until the forwarding node finishes the pipe.
    Post,
    /// A WebSocket upgrade. After [`Word::Heard`], its bytes flow in both directions.
    Upgrade,
    /// Disconnect the client, because the node that relays its WebSocket is stopping. There is no reply.
    Leave,
}

/// The head of a pipe that carries a forwarded client request.
#[derive(Clone, Copy, PartialEq, Eq, Encode, BorrowDecode)]
pub struct Errand<'a> {
    /// The requested operation.
    pub what: What,
    /// The client's Engine.IO session id, which is a secret.
    pub sid: &'a str,
}

impl std::fmt::Debug for Errand<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Errand").field("what", &self.what).finish_non_exhaustive()
    }
}

/// The first message (head) on a stream that forwards a WebSocket upgrade to the session's node, if the client offers
/// `permessage-deflate`. It replaces an [`Errand`] with [`What::Upgrade`]. A node that does not compress resets the
/// stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CompressedUpgrade<'a> {
    /// The base-2 logarithm of the largest window that the client accepts.
    pub window_bits: u8,
    /// The client's Engine.IO session id, which is a secret.
    pub sid: &'a str,
}

impl<'a> CompressedUpgrade<'a> {
    /// The first byte of the head. No [`What`] may be encoded as it.
    const TAG: u8 = 0x40;

    /// Encodes the head.
    pub fn encode(&self) -> Bytes {
        encode_tagged(Self::TAG, (self.window_bits, self.sid))
    }

    /// Decodes a head. Returns `None` if it is of another kind, or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<CompressedUpgrade<'a>> {
        let (window_bits, sid) = decode_tagged(Self::TAG, bytes)?;
        Some(CompressedUpgrade { window_bits, sid })
    }
}

/// The first message (head) on a stream that forwards a WebSocket upgrade to the session's node, if the client's
/// request has neither `User-Agent` nor `Sec-WebSocket-Extensions`. It replaces an [`Errand`] with [`What::Upgrade`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct BareUpgrade<'a> {
    /// The client's Engine.IO session id, which is a secret.
    pub sid: &'a str,
}

impl<'a> BareUpgrade<'a> {
    /// The first byte of this message. It must differ from every encoded [`What`], with which an `Errand` begins.
    const TAG: u8 = 0x50;

    /// Encodes this message as the first bytes of a pipe.
    pub fn encode(&self) -> Bytes {
        encode_tagged(Self::TAG, self.sid)
    }

    /// Decodes the first bytes of a pipe. Returns `None` if they are another kind of message, or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<BareUpgrade<'a>> {
        decode_tagged(Self::TAG, bytes).map(|sid| BareUpgrade { sid })
    }
}

/// The first message (head) on a stream with which the node that received a client's WebSocket upgrade requests that
/// the session move to it. The crate's user defines the messages that follow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MoveRequest<'a> {
    /// The client's Engine.IO session id, which is a secret.
    pub sid: &'a str,
}

impl<'a> MoveRequest<'a> {
    /// The first byte of this message. It must differ from every encoded [`What`], with which an `Errand` begins.
    const TAG: u8 = 0x41;

    /// Encodes this message as the first bytes of a pipe.
    pub fn encode(&self) -> Bytes {
        encode_tagged(Self::TAG, self.sid)
    }

    /// Decodes the first bytes of a pipe. Returns `None` if they are another kind of message, or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<MoveRequest<'a>> {
        decode_tagged(Self::TAG, bytes).map(|sid| MoveRequest { sid })
    }
}

/// The first message (head) on a stream that carries an HTTP connection to a process that the receiving node
/// supervises. After [`Word::Heard`], its bytes flow in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageConnection<'a> {
    /// The id of the process's worker.
    pub worker: &'a str,
}

impl<'a> PageConnection<'a> {
    /// The first byte of this message. It must differ from every encoded [`What`], with which an `Errand` begins.
    const TAG: u8 = 0x60;

    /// Encodes this message as the first bytes of a pipe.
    pub fn encode(&self) -> Bytes {
        encode_tagged(Self::TAG, self.worker)
    }

    /// Decodes the first bytes of a pipe. Returns `None` if they are another kind of message, or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<PageConnection<'a>> {
        decode_tagged(Self::TAG, bytes).map(|worker| PageConnection { worker })
    }
}

/// Encodes a pipe's first message, other than an [`Errand`], as a tag byte followed by its fields.
fn encode_tagged(tag: u8, fields: impl Encode) -> Bytes {
    bincode::encode_to_vec((tag, fields), config()).unwrap_or_default().into()
}

/// Decodes the fields of a pipe's first message. `None` if it does not start with `tag`, or is malformed.
fn decode_tagged<'a, T: BorrowDecode<'a, ()>>(tag: u8, bytes: &'a [u8]) -> Option<T> {
    decode_whole(bytes.strip_prefix(&[tag])?).ok()
}

/// A reply from the node that has the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Word {
    /// An interim reply: the session exists on this node, so its WebSocket may start or its poll is waiting for
    /// packets.
    Heard,
    /// The HTTP response. Its body follows until the end of the pipe.
    Answer {
        /// HTTP status.
        status: u16,
        /// The content type of the body.
        content: Content,
        /// The Engine.IO error code, if the request was refused with one.
        code: Option<u8>,
    },
}

/// The content type of a response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Content {
    /// Engine.IO packets, as plain text.
    Text,
    /// `text/html`, which the reference server uses for responses whose body clients ignore.
    Html,
    /// An error, as JSON.
    Json,
}

impl<'a> Errand<'a> {
    /// Encodes the head.
    pub fn encode(&self) -> Bytes {
        bincode::encode_to_vec(self, config()).unwrap_or_default().into()
    }

    /// Decodes a head.
    ///
    /// # Errors
    /// The bytes are malformed or come from a newer version.
    pub fn decode(bytes: &'a [u8]) -> Result<Errand<'a>, DecodeError> {
        decode_whole(bytes)
    }
}

impl Word {
    /// Encodes the reply.
    pub fn encode(&self) -> Bytes {
        bincode::encode_to_vec(self, config()).unwrap_or_default().into()
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// The bytes are malformed or come from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Word, DecodeError> {
        decode_whole(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_forwarded_request_is_stable() {
        let errand = |what| Errand { what, sid: "abc" };
        for (what, bytes) in [
            (What::Poll, b"\x00\x03abc"),
            (What::Post, b"\x01\x03abc"),
            (What::Upgrade, b"\x02\x03abc"),
            (What::Leave, b"\x03\x03abc"),
        ] {
            assert_eq!(errand(what).encode()[..], bytes[..]);
            assert_eq!(Errand::decode(bytes), Ok(errand(what)));
        }
        assert!(Errand::decode(b"\x04\x03abc").is_err() && Errand::decode(b"\x00\x03abcd").is_err());
        assert!(Errand::decode(b"\x00\xfd\xff\xff\xff\xff\xff\xff\xff\xffabc").is_err(), "a length without bytes");
        assert_eq!(
            format!("{:?}", errand(What::Poll)),
            "Errand { what: Poll, .. }",
            "the session id must not appear in logs"
        );
    }

    #[test]
    fn the_encoding_of_a_compressed_upgrade_is_stable_and_is_no_errand() {
        let (head, bytes) = (CompressedUpgrade { window_bits: 15, sid: "abc" }, b"\x40\x0f\x03abc");
        assert_eq!(head.encode()[..], bytes[..]);
        assert!(CompressedUpgrade::decode(bytes) == Some(head) && Errand::decode(bytes).is_err());
        assert!(CompressedUpgrade::decode(b"\x02\x03abc").is_none());
    }

    #[test]
    fn the_encoding_of_a_bare_upgrade_is_stable_and_decodes_as_no_other_message() {
        let (head, bytes) = (BareUpgrade { sid: "abc" }, b"\x50\x03abc");
        assert_eq!(head.encode()[..], bytes[..]);
        assert!(BareUpgrade::decode(bytes) == Some(head) && BareUpgrade::decode(b"\x02\x03abc").is_none());
        assert!(Errand::decode(bytes).is_err() && CompressedUpgrade::decode(bytes).is_none());
    }

    #[test]
    fn the_encoding_of_a_move_request_is_stable_and_decodes_as_no_other_message() {
        let (head, bytes) = (MoveRequest { sid: "abc" }, b"\x41\x03abc");
        assert_eq!(head.encode()[..], bytes[..]);
        assert!(MoveRequest::decode(bytes) == Some(head));
        assert!(Errand::decode(bytes).is_err() && CompressedUpgrade::decode(bytes).is_none());
    }

    #[test]
    fn the_encoding_of_a_reply_is_stable() {
        let answer = |status, content, code| Word::Answer { status, content, code };
        let golden: [(Word, &[u8]); 4] = [
            (Word::Heard, b"\x00"),
            (answer(200, Content::Text, None), b"\x01\xc8\x00\x00"),
            (answer(413, Content::Html, None), b"\x01\xfb\x9d\x01\x01\x00"),
            (answer(400, Content::Json, Some(1)), b"\x01\xfb\x90\x01\x02\x01\x01"),
        ];
        for (word, bytes) in golden {
            assert_eq!(word.encode(), bytes, "{word:?}");
            assert_eq!(Word::decode(bytes), Ok(word));
        }
        assert!(Word::decode(b"\x02").is_err() && Word::decode(b"").is_err());
    }
}
