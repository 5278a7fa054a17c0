//! The broadcast messages that Socket.IO servers and emitters exchange over Redis, as defined by
//! `@socket.io/redis-adapter` 8 and `@socket.io/redis-emitter` 5 with notepack 3.
//!
//! Invariants:
//! - A decoded event satisfies the same rules as an event from a client, so later layers do not check it again.
//! - Map keys may be in any order, and unknown keys are skipped.

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    MsgPackError, encode, from_json, namespace,
    read::{Key, Reader, Token},
    to_json, write,
};
use crate::socketio::{Args, DecodeError, DecoderLimits, Packet, ROOT_NAMESPACE, codec};

/// The packet types of an event. Older servers use BINARY_EVENT (5) for events with attachments.
const EVENT: [u64; 2] = [2, 5];

/// A broadcast in the Redis adapter's format: the msgpack array `[uid, packet, opts]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broadcast {
    /// The sender's id, which a server uses to skip its own messages. Emitters all share one id.
    pub uid: ByteString,
    /// The namespace.
    pub nsp: ByteString,
    /// The event name and arguments.
    pub args: Args,
    /// The target rooms. An empty list means every socket of the namespace. An empty name matches no room.
    pub rooms: Vec<ByteString>,
    /// Rooms whose members are excluded.
    pub except: Vec<ByteString>,
    /// Whether the event may be dropped for a client that is not ready to receive it.
    pub volatile: bool,
}

impl Broadcast {
    /// Decodes a broadcast from another server or an emitter. Attachments are slices of `message`.
    ///
    /// # Errors
    /// The message is not a valid broadcast, or exceeds a limit.
    pub fn decode(message: &Bytes, limits: &DecoderLimits) -> Result<Broadcast, DecodeError> {
        if message.len() > limits.bytes {
            return Err(DecodeError::TooLarge { limit: limits.bytes });
        }
        let mut reader = Reader::new(message);
        let (Token::Array(3), Token::Text(uid)) = (reader.token()?, reader.token()?) else {
            return Err(MsgPackError::NotABroadcast.into());
        };
        let (nsp, args) = event(message, &mut reader, limits)?;
        let mut broadcast = Broadcast { uid: uid.into(), nsp, args, ..Broadcast::default() };
        options(&mut reader, &mut broadcast)?;
        if reader.is_empty() { Ok(broadcast) } else { Err(MsgPackError::TrailingBytes.into()) }
    }

    /// Encodes the broadcast for other servers.
    pub fn encode(&self) -> Bytes {
        self.encode_as(false)
    }

    /// As [`Broadcast::encode`], but lists a room such as `"7"` also as the number 7, which is another room to a server.
    pub fn encode_with_numeric_rooms(&self) -> Bytes {
        self.encode_as(true)
    }

    fn encode_as(&self, numeric_rooms: bool) -> Bytes {
        let mut out = Vec::new();
        write::array(&mut out, 3);
        write::text(&mut out, &self.uid);
        self.put_event(&mut out);
        self.put_options(&mut out, numeric_rooms, None);
        Bytes::from(out)
    }

    fn put_event(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&encode(&Packet::Event { nsp: self.nsp.clone(), id: None, args: self.args.clone() }));
    }

    fn put_options(&self, out: &mut Vec<u8>, numeric_rooms: bool, timeout_ms: Option<u64>) {
        write::map(out, 3);
        for (key, names) in [("rooms", &self.rooms), ("except", &self.except)] {
            let number_of = |name: &ByteString| name.parse::<u64>().ok().filter(|number| *number.to_string() == **name);
            let numbers: Vec<u64> = names.iter().filter(|_| numeric_rooms).filter_map(number_of).collect();
            write::text(out, key);
            write::array(out, u32::try_from(names.len() + numbers.len()).unwrap_or(0));
            names.iter().for_each(|name| write::text(out, name));
            numbers.into_iter().for_each(|number| write::unsigned(out, number));
        }
        write::text(out, "flags");
        write::map(out, u32::from(self.volatile) + u32::from(timeout_ms.is_some()));
        if self.volatile {
            write::text(out, "volatile");
            write::bool(out, true);
        }
        if let Some(timeout_ms) = timeout_ms {
            write::text(out, "timeout");
            write::unsigned(out, timeout_ms);
        }
    }
}

/// A broadcast that collects acks from its recipients: the Redis adapter's request of type 7.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// The request id, which each reply repeats.
    pub id: ByteString,
    /// How long the requesting server waits for acks, in milliseconds.
    pub timeout_ms: u64,
    /// The event and its recipients.
    pub broadcast: Broadcast,
}

impl Question {
    /// The adapter's request type for a broadcast with acks.
    const REQUEST_TYPE: u64 = 7;
    /// The adapter's response type for one client's ack.
    const RESPONSE_TYPE: u64 = 9;

    /// Decodes a request from another server.
    ///
    /// # Errors
    /// The message is not a valid request of this type, or exceeds a limit.
    pub fn decode(message: &Bytes, limits: &DecoderLimits) -> Result<Question, DecodeError> {
        if message.len() > limits.bytes {
            return Err(DecodeError::TooLarge { limit: limits.bytes });
        }
        let (mut reader, mut request, mut kind) = (Reader::new(message), Question::default(), None);
        for _ in 0..entries(&mut reader)? {
            match reader.key()? {
                Key::Text("type") => kind = Some(reader.token()?),
                Key::Text("uid") => request.broadcast.uid = name(reader.token()?)?,
                Key::Text("requestId") => request.id = name(reader.token()?)?,
                Key::Text("packet") => {
                    (request.broadcast.nsp, request.broadcast.args) = event(message, &mut reader, limits)?;
                }
                Key::Text("opts") => request.timeout_ms = options(&mut reader, &mut request.broadcast)?,
                Key::Text(_) | Key::Number(_) => reader.skip()?,
            }
        }
        if kind != Some(Token::Unsigned(Question::REQUEST_TYPE)) || request.broadcast.args.json.is_empty() {
            return Err(MsgPackError::NotABroadcast.into());
        }
        if reader.is_empty() { Ok(request) } else { Err(MsgPackError::TrailingBytes.into()) }
    }

    /// Encodes the request for other servers, with rooms as in [`Broadcast::encode_with_numeric_rooms`].
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        write::map(&mut out, 5);
        for text in ["uid", &self.broadcast.uid, "requestId", &self.id, "type"] {
            write::text(&mut out, text);
        }
        write::unsigned(&mut out, Question::REQUEST_TYPE);
        write::text(&mut out, "packet");
        self.broadcast.put_event(&mut out);
        write::text(&mut out, "opts");
        self.broadcast.put_options(&mut out, true, Some(self.timeout_ms));
        Bytes::from(out)
    }

    /// Encodes one client's ack as a response to request `id`. As in the Redis adapter, only the first argument is
    /// sent.
    pub fn answer(id: &str, args: &Args) -> Bytes {
        let mut out = Vec::new();
        write::map(&mut out, 3);
        write::text(&mut out, "type");
        write::unsigned(&mut out, Question::RESPONSE_TYPE);
        write::text(&mut out, "requestId");
        write::text(&mut out, id);
        write::text(&mut out, "packet");
        let elements = args.elements().unwrap_or_default();
        from_json::put(&mut out, elements.first().map_or("null", |first| first.get()), &args.attachments);
        Bytes::from(out)
    }
}

/// Reads the `opts` map into `broadcast`, and returns the ack timeout in milliseconds.
fn options(reader: &mut Reader<'_>, broadcast: &mut Broadcast) -> Result<u64, MsgPackError> {
    let mut timeout = 0;
    for _ in 0..entries(reader)? {
        match reader.key()? {
            Key::Text("rooms") => broadcast.rooms = names(reader)?,
            Key::Text("except") => broadcast.except = names(reader)?,
            Key::Text("flags") => (broadcast.volatile, timeout) = flags(reader)?,
            Key::Text(_) | Key::Number(_) => reader.skip()?,
        }
    }
    Ok(timeout)
}

/// Reads the `packet` map, and returns the event's namespace and arguments.
fn event(message: &Bytes, reader: &mut Reader<'_>, limits: &DecoderLimits) -> Result<(ByteString, Args), DecodeError> {
    let (mut kind, mut nsp, mut data) = (None, ByteString::from_static(ROOT_NAMESPACE), Args::default());
    for _ in 0..entries(reader)? {
        match reader.key()? {
            Key::Text("type") => kind = Some(reader.token()?),
            Key::Text("nsp") => nsp = namespace(message, reader.token()?, limits)?,
            Key::Text("data") => data = to_json::read(message, reader, limits, super::Dates::Text)?,
            Key::Text(_) | Key::Number(_) => reader.skip()?,
        }
    }
    if !matches!(kind, Some(Token::Unsigned(kind)) if EVENT.contains(&kind)) {
        return Err(DecodeError::UnknownType);
    }
    let Args { json, attachments } = data;
    match codec::build(b'2', nsp, None, Some(json), attachments.len(), limits)? {
        Packet::Event { nsp, args, .. } => Ok((nsp, Args { attachments, ..args })),
        Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::Ack { .. } | Packet::ConnectError { .. } => {
            Err(DecodeError::UnknownType)
        }
    }
}

/// Reads a map header and returns its entry count. Emitters write an empty map as nil, `[]` (PHP) or `""` (Python).
fn entries(reader: &mut Reader<'_>) -> Result<u64, MsgPackError> {
    let token = reader.token()?;
    if let Token::Map(entries) = token {
        return Ok(entries);
    }
    if is_empty(token) { Ok(0) } else { Err(MsgPackError::NotABroadcast) }
}

fn is_empty(token: Token<'_>) -> bool {
    matches!(token, Token::Nil | Token::Text("") | Token::Binary([]) | Token::Array(0) | Token::Map(0))
}

/// Reads a list of rooms. A map is accepted because PHP writes sparse arrays as maps. A single value is a list of one.
fn names(reader: &mut Reader<'_>) -> Result<Vec<ByteString>, MsgPackError> {
    let token = reader.token()?;
    if is_empty(token) {
        Ok(Vec::new())
    } else if let Token::Array(count) = token {
        (0..count).map(|_| next_name(reader)).collect()
    } else if let Token::Map(count) = token {
        (0..count).map(|_| reader.skip().and_then(|()| next_name(reader))).collect()
    } else {
        Ok(vec![name(token).unwrap_or_default()])
    }
}

/// Reads the next value as a name. Any other value, such as `undefined`, becomes the empty name, which matches no room.
fn next_name(reader: &mut Reader<'_>) -> Result<ByteString, MsgPackError> {
    let token = reader.token()?;
    if let Token::Array(count) = token {
        (0..count).try_for_each(|_| reader.skip())?;
    } else if let Token::Map(count) = token {
        (0..2 * count).try_for_each(|_| reader.skip())?;
    }
    Ok(name(token).unwrap_or_default())
}

/// Converts a string or number token to text.
fn name(token: Token<'_>) -> Result<ByteString, MsgPackError> {
    match token {
        Token::Text(name) => Ok(name.into()),
        Token::Unsigned(number) => Ok(number.to_string().into()),
        Token::Signed(number) => Ok(number.to_string().into()),
        Token::Float(number) => Ok(number.to_string().into()),
        Token::Nil | Token::Bool(_) | Token::Binary(_) | Token::Date(_) | Token::Array(_) | Token::Map(_) => {
            Err(MsgPackError::NotABroadcast)
        }
    }
}

/// Reads the `flags` map. Returns whether the broadcast is volatile, and its timeout in milliseconds.
fn flags(reader: &mut Reader<'_>) -> Result<(bool, u64), MsgPackError> {
    let (mut volatile, mut timeout) = (false, 0);
    for _ in 0..entries(reader)? {
        match reader.key()? {
            Key::Text("volatile") => volatile = reader.token()? == Token::Bool(true),
            // Accept a fraction or a numeric string as the timeout too, as `setTimeout` does.
            Key::Text("timeout") => {
                timeout = next_name(reader)?.split('.').next().and_then(|whole| whole.parse().ok()).unwrap_or(0);
            }
            Key::Text(_) | Key::Number(_) => reader.skip()?,
        }
    }
    Ok((volatile, timeout))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socketio::{msgpack::tests::bytes, tests::LIMITS};

    fn broadcast_of(uid: &str, nsp: &str, json: &str, attachments: &[&'static [u8]]) -> Broadcast {
        let attachments = attachments.iter().map(|data| Bytes::from_static(data)).collect();
        let args = Args { json: json.into(), attachments };
        Broadcast { uid: uid.into(), nsp: nsp.into(), args, ..Broadcast::default() }
    }

    fn names(names: &[&str]) -> Vec<ByteString> {
        names.iter().map(|name| ByteString::from(*name)).collect()
    }

    /// The input bytes were produced by `@socket.io/redis-emitter` 5.1.0.
    #[test]
    fn broadcasts_from_emitters_are_decoded() {
        let nested = r#"["hi",{"a":[1.5,null,"é"]},{"_placeholder":true,"num":0}]"#;
        let dates = r#"["d","2023-11-14T22:13:20.123Z","2023-11-14T22:13:20.000Z",null,-5]"#;
        let far_dates = r#"["d2","1969-12-31T23:59:59.999Z","+033658-09-27T01:46:40.000Z"]"#;
        let cases = [
            (
                "93a7656d697474657283a47479706502a46461746192a2686901a36e7370a12f83a5726f6f6d7390a5666c61677380a665786365707490",
                broadcast_of("emitter", "/", r#"["hi",1]"#, &[]),
            ),
            (
                "93a7656d697474657283a47479706502a46461746193a2686981a16193cb3ff8000000000000c0a2c3a9c403010203a36e7370a12f83a5726f6f6d7391a3726564a5666c61677381a8766f6c6174696c65c3a665786365707491a4626c7565",
                Broadcast {
                    rooms: names(&["red"]),
                    except: names(&["blue"]),
                    volatile: true,
                    ..broadcast_of("emitter", "/", nested, &[b"\x01\x02\x03"])
                },
            ),
            (
                "93a7656d697474657283a47479706502a46461746195a164d7ff1d5353006553f100d6ff6553f100c0fba36e7370a52f6368617483a5726f6f6d7392a161a162a5666c61677380a665786365707490",
                Broadcast { rooms: names(&["a", "b"]), ..broadcast_of("emitter", "/chat", dates, &[]) },
            ),
            (
                "93a7656d697474657283a47479706502a46461746193a26432c70cff3b8b87c0ffffffffffffffffc70cff00000000000000e8d4a51000a36e7370a12f83a5726f6f6d739107a5666c61677380a665786365707490",
                Broadcast { rooms: names(&["7"]), ..broadcast_of("emitter", "/", far_dates, &[]) },
            ),
        ];
        for (wire, broadcast) in cases {
            assert_eq!(Broadcast::decode(&bytes(wire), &LIMITS), Ok(broadcast.clone()), "{wire}");
            assert_eq!(Broadcast::decode(&broadcast.encode(), &LIMITS), Ok(broadcast));
        }
    }

    /// The expected bytes were produced by notepack.io 3.0.1, the encoder of `@socket.io/redis-adapter` 8.3.0.
    #[test]
    fn an_ack_request_and_its_response_match_the_redis_adapter() {
        let wire = "85a3756964a6616161616161a9726571756573744964a172a47479706507a67061636b657483a47479706502a46461746192a17101a36e7370a12fa46f70747383a5726f6f6d7391a161a665786365707490a5666c61677382a774696d656f7574cd03e8b465787065637453696e676c65526573706f6e7365c2";
        let broadcast = Broadcast { rooms: names(&["a"]), ..broadcast_of("aaaaaa", "/", r#"["q",1]"#, &[]) };
        let request = Question { id: "r".into(), timeout_ms: 1_000, broadcast };
        assert_eq!(Question::decode(&bytes(wire), &LIMITS), Ok(request));
        let answer = bytes("83a47479706509a9726571756573744964a172a67061636b657481a16101");
        assert_eq!(Question::answer("r", &Args::text(r#"[{"a":1},2]"#)), answer);
        let other = bytes("81a47479706508");
        assert_eq!(Question::decode(&other, &LIMITS), Err(MsgPackError::NotABroadcast.into()));
    }

    #[test]
    fn fields_omitted_by_older_servers_get_defaults() {
        // This message has the BINARY_EVENT type, no namespace and no flags.
        let wire = "93a16182a47479706505a46461746191a178 81a5726f6f6d73c0".replace(' ', "");
        assert_eq!(Broadcast::decode(&bytes(&wire), &LIMITS), Ok(broadcast_of("a", "/", r#"["x"]"#, &[])));
    }

    #[test]
    fn empty_values_and_odd_rooms_are_read_as_emitters_mean_them() {
        let rooms = |rooms: &str, flags: &str| {
            let wire = format!("93a16182a47479706502a46461746191a17882a5726f6f6d73{rooms}a5666c616773{flags}");
            Broadcast::decode(&bytes(&wire), &LIMITS).unwrap().rooms
        };
        for empty in ["c0", "a0", "90", "80"] {
            assert_eq!(rooms(empty, empty), names(&[]), "{empty}");
        }
        // The room lists are `[nil]`, `["a", ["b"], 1.5]`, `"a"` and `{2: "a"}`.
        assert_eq!(rooms("91c0", "80"), names(&[""]));
        assert_eq!(rooms("93a16191a162cb3ff8000000000000", "80"), names(&["a", "", "1.5"]));
        assert_eq!(rooms("a161", "80"), names(&["a"]));
        assert_eq!(rooms("8102a161", "80"), names(&["a"]));
    }

    #[test]
    fn invalid_broadcasts_are_refused() {
        use DecodeError as E;
        let packet = |inside: &str| format!("93a161{inside}80");
        for (wire, error) in [
            ("c0c0".to_owned(), E::MsgPack(MsgPackError::NotABroadcast)),
            ("92a16180".to_owned(), E::MsgPack(MsgPackError::NotABroadcast)),
            (packet("01"), E::MsgPack(MsgPackError::NotABroadcast)),
            (packet("80"), E::UnknownType),
            (packet("82a47479706500a46461746191a178"), E::UnknownType),
            (packet("81a47479706502"), E::NotAnArray),
            (packet("82a47479706502a46461746191a7636f6e6e656374"), E::ReservedEvent),
            (packet("83a47479706502a46461746191a178a36e7370a178"), E::BadNamespace),
            (format!("{}00", packet("82a47479706502a46461746191a178")), E::MsgPack(MsgPackError::TrailingBytes)),
        ] {
            assert_eq!(Broadcast::decode(&bytes(&wire), &LIMITS), Err(error), "{wire}");
        }
        let large = Bytes::from(vec![0x93; LIMITS.bytes + 1]);
        assert_eq!(Broadcast::decode(&large, &LIMITS), Err(E::TooLarge { limit: LIMITS.bytes }));
    }
}
