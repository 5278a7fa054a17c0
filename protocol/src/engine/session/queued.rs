//! A packet that waits for a poll. A message can wait in two parts, so that several sessions share the first one.

use bytes::Bytes;
use bytestring::ByteString;

use crate::engine::{Message, Packet, base64_len};

pub(super) enum Queued {
    Whole(Packet),
    /// The parts are boxed, so that a queue entry is no larger than a packet.
    Text(Box<[ByteString; 2]>),
    Binary(Box<[Bytes; 2]>),
}

impl From<Packet> for Queued {
    fn from(packet: Packet) -> Queued {
        Queued::Whole(packet)
    }
}

impl Queued {
    /// Keeps `start` and a copy of the rest of `message`, or the whole message if that begins otherwise.
    pub(super) fn sharing(message: Message, start: &Bytes) -> Queued {
        let split = match &message {
            Message::Text(text) if text.as_bytes().starts_with(start) => {
                let at = text.floor_char_boundary(start.len());
                let start = ByteString::try_from(start.slice(..at)).ok();
                start.map(|start| Queued::Text(Box::new([start, text[at..].into()])))
            }
            Message::Binary(data) if data.starts_with(start) => {
                Some(Queued::Binary(Box::new([start.clone(), Bytes::copy_from_slice(&data[start.len()..])])))
            }
            Message::Text(_) | Message::Binary(_) => None,
        };
        split.unwrap_or(Queued::Whole(Packet::Message(message)))
    }

    pub(super) fn is_close(&self) -> bool {
        matches!(self, Queued::Whole(Packet::Close))
    }

    /// The number of bytes that the whole packet has in text form.
    pub(super) fn encoded_len(&self) -> usize {
        match self {
            Queued::Whole(packet) => packet.encoded_len(),
            Queued::Text(parts) => 1 + parts[0].len() + parts[1].len(),
            Queued::Binary(parts) => 1 + base64_len(parts[0].len() + parts[1].len()),
        }
    }

    /// For a message, the buffer that other sessions may hold too, and the size of the remaining memory.
    pub(super) fn memory(&self) -> Option<(&Bytes, usize)> {
        let (shared, own) = match self {
            Queued::Whole(Packet::Message(Message::Text(text))) => (text.as_bytes(), 0),
            Queued::Whole(Packet::Message(Message::Binary(data))) => (data, 0),
            Queued::Whole(_) => return None,
            Queued::Text(parts) => (parts[0].as_bytes(), size_of_val(&**parts) + parts[1].len()),
            Queued::Binary(parts) => (&parts[0], size_of_val(&**parts) + parts[1].len()),
        };
        Some((shared, size_of::<Queued>() + own))
    }

    pub(super) fn into_packet(self) -> Packet {
        match self {
            Queued::Whole(packet) => packet,
            Queued::Text(parts) => Packet::Message(Message::Text([&*parts[0], &*parts[1]].concat().into())),
            Queued::Binary(parts) => Packet::Message(Message::Binary(parts.concat().into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_intact_whatever_start_it_shares() {
        let text = "aé€😀z";
        for message in [Message::Text(text.into()), Message::Binary(text.into())] {
            let starts = (0..=text.len()).map(|length| Bytes::from(text).slice(..length));
            for start in starts.chain(["other".into(), text.repeat(2).into()]) {
                let (queued, whole) = (Queued::sharing(message.clone(), &start), Packet::Message(message.clone()));
                assert_eq!(matches!(queued, Queued::Whole(_)), !text.as_bytes().starts_with(&start));
                assert_eq!((queued.encoded_len(), queued.into_packet()), (whole.encoded_len(), whole));
            }
        }
    }
}
