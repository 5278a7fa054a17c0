//! The frames in which a worker's own node carries its links to the other nodes.

use bytes::Bytes;
use mesh::NodeId;

use super::fields::{FieldError, Fields};

const VOLATILE: u8 = 1;
const WITH_CARRIER: u8 = 2;
const PING: u8 = 17;
const INTEREST: u8 = 32;
const HELLO: u8 = 65;
const WRITE: u8 = 68;
const ADMIT: u8 = 69;
const JOIN: u8 = 70;
const LEAVE: u8 = 71;
const CLOSE: u8 = 72;
const JOIN_HISTORY: u8 = 79;
const RELAY: u8 = 81;
const EMIT: u8 = 92;

/// A worker's frame about its carried links. The worker chooses their numbers.
#[derive(Debug)]
pub(crate) enum Envelope {
    Dial {
        link: u32,
        node: NodeId,
        buffer_max: usize,
    },
    ToOne {
        link: u32,
        volatile: bool,
        frames: Bytes,
    },
    /// With `with_carrier`, the frames are also for the node that carries them.
    ToAll {
        volatile: bool,
        with_carrier: bool,
        frames: Bytes,
    },
    HangUp {
        link: u32,
        abort: bool,
    },
}

impl Envelope {
    pub(super) fn decode(kind: u8, fields: &mut Fields) -> Result<Envelope, FieldError> {
        Ok(match kind {
            114 => {
                let link = fields.u32()?;
                let node = fields.u32()?.try_into().map_err(|_| FieldError::Invalid("no node has that number"))?;
                Envelope::Dial { link, node: NodeId(node), buffer_max: fields.u64()?.try_into().unwrap_or(usize::MAX) }
            }
            115 => {
                Envelope::ToOne { link: fields.u32()?, volatile: fields.u8()? & VOLATILE != 0, frames: fields.bytes()? }
            }
            116 => {
                let (flags, frames) = (fields.u8()?, fields.bytes()?);
                Envelope::ToAll { volatile: flags & VOLATILE != 0, with_carrier: flags & WITH_CARRIER != 0, frames }
            }
            _ => Envelope::HangUp { link: fields.u32()?, abort: fields.u8()? == 1 },
        })
    }
}

/// Whether the first of these encoded frames is `HELLO`, which begins a link.
pub(crate) fn is_hello(frames: &[u8]) -> bool {
    frames.get(4) == Some(&HELLO)
}

/// Whether one of these encoded frames must keep causal order, because it is a message for another worker or changes
/// what a client receives.
pub(crate) fn has_visible_effect(mut frames: &[u8]) -> bool {
    while let Some((length, rest)) = frames.split_first_chunk() {
        if matches!(rest.first(), Some(&(WRITE | ADMIT | JOIN | JOIN_HISTORY | LEAVE | CLOSE | RELAY | EMIT))) {
            return true;
        }
        frames = rest.get(u32::from_be_bytes(*length) as usize..).unwrap_or_default();
    }
    false
}

/// Why a carried link has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// One side has closed it, or the peer has exited.
    Closed = 0,
    /// The mesh does not reach the peer, which may still run.
    Unreachable = 1,
    /// The peer reads too slowly.
    Overflow = 2,
}

/// What a peer's frame means to the node that carries it.
pub(crate) enum PeerFrame {
    Ping,
    Interest { added: Vec<u32>, removed: Vec<u32> },
    ForWorker,
}

impl PeerFrame {
    /// Takes a whole frame, including its length.
    pub(crate) fn of(frame: &Bytes) -> PeerFrame {
        match frame.get(4) {
            Some(&PING) => PeerFrame::Ping,
            Some(&INTEREST) => {
                let mut fields = Fields::new(frame.slice(5..));
                // Interest is a hint, so a malformed list costs only a delay.
                let mut buckets = || fields.list(Fields::u32).unwrap_or_default();
                PeerFrame::Interest { added: buckets(), removed: buckets() }
            }
            Some(_) | None => PeerFrame::ForWorker,
        }
    }
}
