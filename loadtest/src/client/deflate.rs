//! The WebSocket extension permessage-deflate (RFC 7692).
//!
//! With context takeover, each connection keeps its own decompressor of about 40 KiB. Without it, equal input gives
//! equal output, so the clients of a process share one decompressor and inflate a broadcast only once. The generator
//! would otherwise spend more on a message than the server does.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use flate2::{Compress, Decompress, FlushCompress, FlushDecompress, Status};
use protocol::engine::frame::{Opcode, put_masked};

use super::endpoint::Compression;
use super::{ClientError, MASK, MESSAGE_MAX};

/// The bit in a frame's first byte that marks a compressed message.
const RSV1: u8 = 0x40;
/// The end of a flushed block, which the sender removes and the receiver appends.
const TAIL: [u8; 4] = [0, 0, 0xff, 0xff];
/// Shorter messages are sent uncompressed, as by the official client.
const THRESHOLD: usize = 1024;
/// The cache of inflated messages is emptied when it exceeds this size.
const CACHE_BYTES_MAX: usize = 4 << 20;

thread_local! {
    static SHARED: RefCell<SharedInflater> = RefCell::new(SharedInflater::new());
    static COMPRESSOR: RefCell<Compress> = RefCell::new(Compress::new(flate2::Compression::fast(), false));
}

/// The negotiated extension of one connection.
#[derive(Debug)]
pub(super) struct Deflate {
    context_takeover: bool,
    /// The decompressor for context takeover, from the first compressed message on.
    own: Option<Decompress>,
    /// Whether the server accepts the compressor's window of 32 KiB.
    full_window: bool,
}

/// The decompressor for messages without context, and its recent results.
struct SharedInflater {
    inflater: Decompress,
    cache: HashMap<Box<[u8]>, Rc<[u8]>>,
    cached_bytes: usize,
}

/// The header line that offers the extension; empty if compression is off.
pub(super) fn offer(compression: Compression) -> &'static str {
    match compression {
        Compression::Off => "",
        Compression::On => "Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n",
        Compression::NoContextTakeover => {
            "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover; \
             client_max_window_bits\r\n"
        }
    }
}

impl Deflate {
    /// Reads the server's `Sec-WebSocket-Extensions`; `None` if it declined the offer.
    pub(super) fn accepted(extensions: &str) -> Option<Deflate> {
        let mut parameters = extensions.split(';').map(str::trim);
        parameters.next().filter(|name| *name == "permessage-deflate")?;
        let window = parameters.clone().find_map(|parameter| parameter.strip_prefix("client_max_window_bits"));
        Some(Deflate {
            context_takeover: !parameters.any(|parameter| parameter == "server_no_context_takeover"),
            own: None,
            full_window: window.is_none_or(|bits| matches!(bits.trim_matches(['=', '"', ' ']), "" | "15")),
        })
    }

    /// Whether the client may send compressed messages.
    pub(super) fn may_compress(&self) -> bool {
        self.full_window
    }

    /// Decompresses the payload of one message.
    pub(super) fn inflate(&mut self, payload: &[u8]) -> Result<Rc<[u8]>, ClientError> {
        if self.context_takeover {
            return inflate(self.own.get_or_insert_with(|| Decompress::new(false)), payload);
        }
        SHARED.with_borrow_mut(|shared| shared.inflate(payload))
    }
}

impl SharedInflater {
    fn new() -> SharedInflater {
        SharedInflater { inflater: Decompress::new(false), cache: HashMap::new(), cached_bytes: 0 }
    }

    fn inflate(&mut self, payload: &[u8]) -> Result<Rc<[u8]>, ClientError> {
        if let Some(message) = self.cache.get(payload) {
            return Ok(Rc::clone(message));
        }
        self.inflater.reset(false);
        let message = inflate(&mut self.inflater, payload)?;
        if self.cached_bytes > CACHE_BYTES_MAX {
            self.cache.clear();
            self.cached_bytes = 0;
        }
        self.cached_bytes += payload.len() + message.len();
        self.cache.insert(payload.into(), Rc::clone(&message));
        Ok(message)
    }
}

fn inflate(inflater: &mut Decompress, payload: &[u8]) -> Result<Rc<[u8]>, ClientError> {
    let mut message = Vec::with_capacity(payload.len() * 4 + 64);
    for mut input in [payload, &TAIL] {
        while !input.is_empty() || message.len() == message.capacity() {
            if message.len() > MESSAGE_MAX {
                return Err(ClientError::Compression("the message is too large".to_owned()));
            }
            if message.len() == message.capacity() {
                message.reserve(message.len());
            }
            let before = (inflater.total_in(), message.len());
            let status = inflater.decompress_vec(input, &mut message, FlushDecompress::Sync);
            if status.map_err(|error| ClientError::Compression(error.to_string()))? == Status::StreamEnd {
                inflater.reset(false);
                return Ok(message.into());
            }
            if !input.is_empty() && before == (inflater.total_in(), message.len()) {
                return Err(ClientError::Compression("the message is truncated".to_owned()));
            }
            input = &input[usize::try_from(inflater.total_in() - before.0).unwrap_or(input.len())..];
        }
    }
    Ok(message.into())
}

/// The opcode of a compressed, unfragmented frame that begins with this byte.
pub(super) fn compressed_opcode(first: u8) -> Option<Opcode> {
    [Opcode::Text, Opcode::Binary].into_iter().find(|opcode| first == 0x80 | RSV1 | *opcode as u8)
}

/// The payload's position in the server frame at the start of `bytes`; `None` while the frame is incomplete.
pub(super) fn frame_payload(bytes: &[u8]) -> Result<Option<Range<usize>>, ClientError> {
    let (start, length) = match *bytes {
        [_, 126, high, low, ..] => (4, u64::from(u16::from_be_bytes([high, low]))),
        [_, 127, a, b, c, d, e, f, g, h, ..] => (10, u64::from_be_bytes([a, b, c, d, e, f, g, h])),
        [_, short @ 0..126, ..] => (2, u64::from(short)),
        [_, 128..=255, ..] => return Err(protocol::engine::frame::FrameError::Masked.into()),
        _ => return Ok(None),
    };
    let length = usize::try_from(length).ok().filter(|length| *length <= MESSAGE_MAX);
    let end = start + length.ok_or_else(|| ClientError::Compression("the message is too large".to_owned()))?;
    Ok((end <= bytes.len()).then_some(start..end))
}

/// Appends the concatenation of `parts` as one frame, compressed without context if it is long enough.
pub(super) fn put(out: &mut Vec<u8>, opcode: Opcode, parts: &[&[u8]]) {
    let is_long = parts.iter().map(|part| part.len()).sum::<usize>() >= THRESHOLD;
    let Some(compressed) = is_long.then(|| compress(&parts.concat())).flatten() else {
        return put_masked(out, opcode, parts, MASK);
    };
    let start = out.len();
    put_masked(out, opcode, &[&compressed], MASK);
    out[start] |= RSV1;
}

/// The compressed payload; `None` if it would not be shorter.
fn compress(message: &[u8]) -> Option<Vec<u8>> {
    COMPRESSOR.with_borrow_mut(|compressor| {
        compressor.reset();
        let mut compressed = Vec::with_capacity(message.len());
        compressor.compress_vec(message, &mut compressed, FlushCompress::Sync).ok()?;
        let is_complete = compressor.total_in() == message.len() as u64 && compressed.len() < message.len();
        compressed.strip_suffix(&TAIL).filter(|_| is_complete).map(<[u8]>::to_vec)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// "Hello", and the same again with reference to the first, from RFC 7692, 7.2.3.2.
    const HELLO: [&[u8]; 2] = [&[0xf2, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00], &[0xf2, 0x00, 0x11, 0x00, 0x00]];

    #[test]
    fn a_message_may_refer_to_the_previous_one_with_context_takeover() {
        let mut deflate = Deflate::accepted("permessage-deflate").unwrap();
        for payload in HELLO {
            assert_eq!(&*deflate.inflate(payload).unwrap(), b"Hello");
        }
        assert!(deflate.inflate(&[0xff; 8]).is_err());
    }

    #[test]
    fn messages_of_any_size_survive_the_round_trip() {
        let mut deflate = Deflate::accepted("permessage-deflate; server_no_context_takeover").unwrap();
        for length in [THRESHOLD, 4096, 32_768, 300_000, 3_000_000, 3_000_001, THRESHOLD] {
            let message: Vec<u8> = b"abcdefg".iter().copied().cycle().take(length).collect();
            assert!(*deflate.inflate(&compress(&message).unwrap()).unwrap() == *message, "{length} bytes");
        }
        assert!(deflate.own.is_none());
    }

    #[test]
    fn the_client_does_not_compress_for_a_server_with_a_small_window() {
        let may_compress = |extensions| Deflate::accepted(extensions).map(|deflate| deflate.may_compress());
        assert_eq!(may_compress("permessage-deflate; client_max_window_bits=15"), Some(true));
        assert_eq!(may_compress("permessage-deflate; client_max_window_bits=10"), Some(false));
        assert_eq!(may_compress(""), None);
    }
}
