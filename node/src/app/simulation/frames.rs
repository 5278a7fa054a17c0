//! The frames of the worker protocol, from the worker's side.

use bytes::{Buf, Bytes, BytesMut};

pub(super) const WELCOME: u8 = 1;
pub(super) const OPEN: u8 = 3;
pub(super) const ENTER: u8 = 4;
pub(super) const DATA: u8 = 5;
pub(super) const CLOSED: u8 = 8;
pub(super) const REPLY: u8 = 13;
pub(super) const ERROR: u8 = 18;
pub(super) const RESTORE: u8 = 19;
pub(super) const RELEASE: u8 = 20;
pub(super) const EVICT: u8 = 21;
pub(super) const CLAIM: u8 = 23;
pub(super) const VACATE: u8 = 24;
pub(super) const GRANT: u8 = 25;
pub(super) const LOCATE: u8 = 26;
pub(super) const STATUS: u8 = 28;
pub(super) const CAUSE: u8 = 31;
pub(super) const DIALLED: u8 = 41;
pub(super) const FROM_ONE: u8 = 42;
pub(super) const SILENCE: u8 = 43;
pub(super) const ENDED: u8 = 44;
pub(super) const RELEASE_FOR_KEY: u8 = 51;
pub(super) const UNCLAIM: u8 = 52;
pub(super) const HELLO: u8 = 65;
pub(super) const ACCEPT: u8 = 66;
pub(super) const WRITE: u8 = 68;
pub(super) const ADMIT: u8 = 69;
pub(super) const JOIN: u8 = 70;
pub(super) const LEAVE: u8 = 71;
pub(super) const CLOSE: u8 = 72;
pub(super) const BROADCAST: u8 = 73;
pub(super) const BULK_LEAVE: u8 = 76;
pub(super) const PUBLISH: u8 = 78;
pub(super) const JOIN_HISTORY: u8 = 79;
pub(super) const RELAY: u8 = 81;
pub(super) const SYNC: u8 = 82;
pub(super) const STOP: u8 = 85;
pub(super) const PING: u8 = 86;
pub(super) const SAVE: u8 = 87;
pub(super) const RELEASED: u8 = 88;
pub(super) const RESUMED: u8 = 89;
pub(super) const READY: u8 = 90;
pub(super) const POSITION: u8 = 91;
pub(super) const EMIT: u8 = 92;
pub(super) const PARK: u8 = 93;
pub(super) const EVICTED: u8 = 94;
pub(super) const TRIED: u8 = 95;
pub(super) const CLAIMED: u8 = 96;
pub(super) const VACATED: u8 = 97;
pub(super) const KEPT: u8 = 98;
pub(super) const IDENTIFY: u8 = 99;
pub(super) const HANDLED: u8 = 104;
pub(super) const RESENT: u8 = 105;
pub(super) const SYNC_CONNECTION: u8 = 106;
pub(super) const PROFILE: u8 = 111;
pub(super) const DIAL: u8 = 114;
pub(super) const TO_ONE: u8 = 115;
pub(super) const TO_ALL: u8 = 116;
pub(super) const HANG_UP: u8 = 117;
pub(super) const CONTESTED: u8 = 127;
pub(super) const DEPARTED: u8 = 128;

/// A frame for a node, without its length.
#[derive(Clone)]
pub(super) struct Frame(Vec<u8>);

impl Frame {
    pub(super) fn new(kind: u8) -> Frame {
        Frame(vec![kind])
    }

    /// A `BROADCAST` of an event to a room or, if that is empty, to the namespace.
    pub(super) fn broadcast(room: &str, event: usize) -> Frame {
        Frame::new(BROADCAST).target(room).u8(0).u64(0).event(event)
    }

    pub(super) fn target(self, room: &str) -> Frame {
        self.str("/").list((!room.is_empty()).then_some(room).as_slice()).list(&[])
    }

    pub(super) fn u8(self, value: u8) -> Frame {
        self.put(&[value])
    }

    pub(super) fn u32(self, value: u32) -> Frame {
        self.put(&value.to_be_bytes())
    }

    pub(super) fn u64(self, value: u64) -> Frame {
        self.put(&value.to_be_bytes())
    }

    pub(super) fn str(self, text: &str) -> Frame {
        self.bytes(text.as_bytes())
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Frame {
        self.u32(bytes.len().try_into().unwrap()).put(bytes)
    }

    /// Adds a whole frame, as the last field of an envelope.
    pub(super) fn enclose(self, frame: &Frame) -> Frame {
        self.bytes(&Frame(Vec::new()).bytes(&frame.0).0)
    }

    pub(super) fn list(self, items: &[&str]) -> Frame {
        items.iter().copied().fold(self.u32(items.len().try_into().unwrap()), Frame::str)
    }

    pub(super) fn packet(self, text: &str) -> Frame {
        self.str(text).list(&[])
    }

    pub(super) fn event(self, number: usize) -> Frame {
        self.packet(&format!(r#"2["e",{number}]"#))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&u32::try_from(self.0.len()).unwrap().to_be_bytes());
        out.extend_from_slice(&self.0);
    }

    fn put(mut self, bytes: &[u8]) -> Frame {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// The unread fields of a node's frame.
pub(super) struct Fields(Bytes);

impl Fields {
    /// Takes the first frame, if it is complete, and returns it with its kind.
    pub(super) fn take(buffer: &mut BytesMut) -> Option<(u8, Fields)> {
        let length = 4 + u32::from_be_bytes(*buffer.first_chunk()?) as usize;
        let frame = (length <= buffer.len()).then(|| buffer.split_to(length).freeze())?;
        Some((frame[4], Fields(frame.slice(5..))))
    }

    /// The frames in an envelope.
    pub(super) fn enclosed(mut self) -> impl Iterator<Item = (u8, Fields)> {
        assert_eq!(self.u32() as usize, self.0.len());
        let mut frames = BytesMut::from(self.0);
        std::iter::from_fn(move || (!frames.is_empty()).then(|| Fields::take(&mut frames).expect("a partial frame")))
    }

    pub(super) fn flag(&mut self) -> bool {
        self.u8() == 1
    }

    pub(super) fn u8(&mut self) -> u8 {
        self.0.get_u8()
    }

    pub(super) fn u32(&mut self) -> u32 {
        self.0.get_u32()
    }

    pub(super) fn u64(&mut self) -> u64 {
        self.0.get_u64()
    }

    pub(super) fn str(&mut self) -> String {
        let length = self.u32() as usize;
        String::from_utf8(self.0.split_to(length).into()).unwrap()
    }

    pub(super) fn list(&mut self) -> Vec<String> {
        (0..self.u32()).map(|_| self.str()).collect()
    }
}
