//! Broadcasts that collect client acks across nodes: the request ([`Survey`]) and the reports about it.
//!
//! The request goes to every node in a lane. Each shard there first reports how many clients it sent the event to, then
//! the outcome for each client. Acks reported before a node crashes are therefore not lost.
//!
//! The invariants of `message` apply. Layouts, big-endian; a name is `len u16 | bytes`:
//!
//! ```text
//! survey: 0x23 | version u8 | shard u8 | rooms u8 | except u8 | survey u64 | ack id u64 | timeout ms u32
//!         namespace, rooms…, except… | payload …to the end
//! report: 0x24 | version u8 | shard u8 | what u8 | survey u64, then
//!         asked: clients u32, shards u8
//!         answer: attachments u8, (len u32 | bytes)*, json …to the end
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{
    fields::{put_name, take, take_name},
    message::DecodeError,
};

/// The kind bytes of a request and of a report.
const KIND_SURVEY: u8 = 0x23;
const KIND_REPORT: u8 = 0x24;
/// Version of both layouts.
const VERSION: u8 = 1;
/// The codes of the report types.
const SENT: u8 = 0;
const ANSWER: u8 = 1;
const SILENCE: u8 = 2;

/// A broadcast to a node's clients that collects their acks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The shard on the requesting node that collects the acks.
    pub shard: u8,
    /// The id that the collecting shard gave this broadcast.
    pub survey: u64,
    /// The ack id in the payload.
    pub id: u64,
    /// The ack timeout, counted from the moment this message is received.
    pub timeout_ms: u32,
    /// `/` or `/name`.
    pub namespace: ByteString,
    /// The target rooms and sockets; empty for the whole namespace.
    pub rooms: Vec<ByteString>,
    /// The rooms and sockets to exclude.
    pub except: Vec<ByteString>,
    /// The encoded packet that the clients receive.
    pub payload: Bytes,
}

/// A shard's report about a broadcast that collects acks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The collecting shard, copied from the request.
    pub shard: u8,
    /// The id of the broadcast, copied from the request.
    pub survey: u64,
    /// The content of the report.
    pub what: What,
}

/// The content of a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// The number of clients that got the event. Each of the node's `shards` sends this once, before its other reports.
    Asked {
        /// The number of clients on the reporting shard that got the event.
        clients: u32,
        /// The reporting node's number of shards.
        shards: u8,
    },
    /// A client acknowledged the event.
    Answer {
        /// The ack's arguments, as a JSON array.
        json: ByteString,
        /// The binary attachments that the placeholders in `json` refer to.
        attachments: Vec<Bytes>,
    },
    /// A client did not acknowledge the event, and its ack is no longer awaited.
    Silence,
}

/// A request or a report, as decoded from a lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SurveyMessage {
    /// A broadcast that collects acks.
    Survey(Survey),
    /// A report about such a broadcast.
    Report(Report),
}

impl Survey {
    /// Encodes the request for a lane.
    ///
    /// Names too long for their length fields are truncated so that encoding cannot fail; the gateway's limits reject
    /// them earlier.
    pub fn encode(&self) -> Bytes {
        let few = |names: &[ByteString]| u8::try_from(names.len()).unwrap_or(u8::MAX);
        let (rooms, except) = (few(&self.rooms), few(&self.except));
        let mut out = BytesMut::with_capacity(64 + 64 * (self.rooms.len() + self.except.len()) + self.payload.len());
        out.put_slice(&[KIND_SURVEY, VERSION, self.shard, rooms, except]);
        out.put_u64(self.survey);
        out.put_u64(self.id);
        out.put_u32(self.timeout_ms);
        put_name(&mut out, self.namespace.as_bytes());
        let rooms = self.rooms.iter().take(usize::from(rooms));
        rooms.chain(self.except.iter().take(usize::from(except))).for_each(|name| put_name(&mut out, name.as_bytes()));
        out.put_slice(&self.payload);
        out.freeze()
    }

    fn decode(mut bytes: Bytes) -> Result<Survey, DecodeError> {
        let shard = bytes.try_get_u8()?;
        let (rooms, except) = (bytes.try_get_u8()?, bytes.try_get_u8()?);
        let (survey, id) = (bytes.try_get_u64()?, bytes.try_get_u64()?);
        let timeout_ms = bytes.try_get_u32()?;
        let namespace = take_name(&mut bytes)?;
        let rooms = (0..rooms).map(|_| take_name(&mut bytes)).collect::<Result<_, _>>()?;
        let except = (0..except).map(|_| take_name(&mut bytes)).collect::<Result<_, _>>()?;
        Ok(Survey { shard, survey, id, timeout_ms, namespace, rooms, except, payload: bytes })
    }
}

impl Report {
    /// Encodes the report for a lane.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let what = match self.what {
            What::Asked { .. } => SENT,
            What::Answer { .. } => ANSWER,
            What::Silence => SILENCE,
        };
        out.put_slice(&[KIND_REPORT, VERSION, self.shard, what]);
        out.put_u64(self.survey);
        match &self.what {
            What::Asked { clients, shards } => {
                out.put_u32(*clients);
                out.put_u8(*shards);
            }
            What::Answer { json, attachments } => {
                // The limits on client packets keep the count and the sizes far below the range of these fields.
                let attachments = &attachments[..attachments.len().min(usize::from(u8::MAX))];
                out.put_u8(u8::try_from(attachments.len()).unwrap_or(u8::MAX));
                for bytes in attachments {
                    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
                    out.put_slice(bytes);
                }
                out.put_slice(json.as_bytes());
            }
            What::Silence => {}
        }
        out.freeze()
    }

    fn decode(mut bytes: Bytes) -> Result<Report, DecodeError> {
        let (shard, what) = (bytes.try_get_u8()?, bytes.try_get_u8()?);
        let survey = bytes.try_get_u64()?;
        let what = match what {
            SENT => {
                let (clients, shards) = (bytes.try_get_u32()?, bytes.try_get_u8()?);
                What::Asked { clients, shards }
            }
            ANSWER => {
                let count = bytes.try_get_u8()?;
                let attachments = (0..count).map(|_| attachment(&mut bytes)).collect::<Result<_, _>>()?;
                let json = ByteString::try_from(bytes).map_err(|_| DecodeError::MalformedName)?;
                What::Answer { json, attachments }
            }
            SILENCE => What::Silence,
            other => return Err(DecodeError::UnknownKind(other)),
        };
        Ok(Report { shard, survey, what })
    }
}

impl SurveyMessage {
    /// Whether a lane message is a request or a report that `decode` can read.
    pub fn is(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(&(KIND_SURVEY | KIND_REPORT)))
    }

    /// Reads what `Survey::encode` or `Report::encode` made. Names, payload and attachments are slices of `bytes`.
    pub fn decode(mut bytes: Bytes) -> Result<SurveyMessage, DecodeError> {
        let (kind, version) = (bytes.try_get_u8()?, bytes.try_get_u8()?);
        match (kind, version) {
            (KIND_SURVEY, VERSION) => Survey::decode(bytes).map(SurveyMessage::Survey),
            (KIND_REPORT, VERSION) => Report::decode(bytes).map(SurveyMessage::Report),
            (KIND_SURVEY | KIND_REPORT, version) => Err(DecodeError::UnknownVersion(version)),
            (kind, _) => Err(DecodeError::UnknownKind(kind)),
        }
    }
}

fn attachment(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    let len = bytes.try_get_u32()? as usize;
    take(bytes, len)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn survey() -> Survey {
        Survey {
            shard: 1,
            survey: 7,
            id: 9,
            timeout_ms: 500,
            namespace: "/".into(),
            rooms: vec!["red".into()],
            except: vec!["id".into()],
            payload: Bytes::from_static(b"\x81\x0642[0]"),
        }
    }

    fn report(what: What) -> Report {
        Report { shard: 1, survey: 7, what }
    }

    #[test]
    fn the_encoding_of_broadcasts_and_reports_is_stable() {
        let golden: [(&[u8], SurveyMessage); 4] = [
            (
                b"\x23\x01\x01\x01\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\x01\xf4\
                  \0\x01/\0\x03red\0\x02id\x81\x0642[0]",
                SurveyMessage::Survey(survey()),
            ),
            (
                b"\x24\x01\x01\0\0\0\0\0\0\0\0\x07\0\0\0\x03\x02",
                SurveyMessage::Report(report(What::Asked { clients: 3, shards: 2 })),
            ),
            (
                b"\x24\x01\x01\x01\0\0\0\0\0\0\0\x07\x01\0\0\0\x02ab[1]",
                SurveyMessage::Report(report(What::Answer {
                    json: "[1]".into(),
                    attachments: vec![Bytes::from_static(b"ab")],
                })),
            ),
            (b"\x24\x01\x01\x02\0\0\0\0\0\0\0\x07", SurveyMessage::Report(report(What::Silence))),
        ];
        for (bytes, message) in golden {
            let encoded = match &message {
                SurveyMessage::Survey(survey) => survey.encode(),
                SurveyMessage::Report(report) => report.encode(),
            };
            assert_eq!(&encoded[..], bytes);
            assert!(SurveyMessage::is(bytes));
            assert_eq!(SurveyMessage::decode(Bytes::copy_from_slice(bytes)), Ok(message));
        }
    }

    #[test]
    fn truncated_bytes_and_unknown_kinds_are_rejected() {
        let whole = survey().encode();
        for len in 0..whole.len() - survey().payload.len() {
            assert_eq!(SurveyMessage::decode(whole.slice(..len)), Err(DecodeError::Truncated), "{len}");
        }
        assert_eq!(SurveyMessage::decode(Bytes::from_static(b"\x23\x02")), Err(DecodeError::UnknownVersion(2)));
        assert_eq!(SurveyMessage::decode(Bytes::from_static(b"\x20\x01")), Err(DecodeError::UnknownKind(0x20)));
        let unknown = Bytes::from_static(b"\x24\x01\x01\x09\0\0\0\0\0\0\0\x07");
        assert_eq!(SurveyMessage::decode(unknown), Err(DecodeError::UnknownKind(9)));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..64),
            kind in 0x23u8..0x25,
        ) {
            if bytes.len() > 2 {
                bytes[..2].copy_from_slice(&[kind, VERSION]);
            }
            let _ = SurveyMessage::decode(Bytes::from(bytes));
        }
    }
}
