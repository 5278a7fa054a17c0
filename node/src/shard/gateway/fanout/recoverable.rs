//! Delivers room events to recoverable members. Each event carries a recovery token as its last argument. A *turn* here
//! is the batch of events queued for a room since its last delivery.
//!
//! Invariants:
//! - A turn is encoded once for all members at the same positions, and each member receives it in one write.
//! - Each event advances the token, so a client that received only part of a turn reports exactly that part.
//! - Events for a session that is still recovering are buffered until the recovery completes.

use std::collections::HashMap;

use bytes::Bytes;
use mesh::room::RoomKey;
use protocol::{
    engine::session::CloseReason,
    socketio::{OpenEvent, Parser, transcode},
};
use smallvec::SmallVec;

use super::Fanout;
use crate::{
    shard::{
        deflate::Deflater,
        gateway::{env::Env, epochs, members::Members},
        recovery::{Phase, Positions, Session, room_hash},
        room::{Encoding, QueuedMessage, Room, RoomId},
    },
    util::conn_key::ConnKey,
};

/// The bytes of a packet that may follow its token: brackets, or in msgpack the name of the namespace.
const AFTER_TOKEN_BYTES: usize = 32;

/// A queued room event, prepared so that a recovery token can be appended.
struct TurnEvent<'a> {
    message: &'a QueuedMessage,
    /// The room's hash and the event's offset, which become a member's recovery position. `None` for an unordered
    /// event.
    at: Option<(u64, u64)>,
    /// `None` if no token can be appended to the payload.
    event: Option<OpenEvent>,
    /// The event's `room:position` notice, if any member requested positions.
    notice: Option<OpenEvent>,
}

/// A room's queued events, encoded for members that share the same recovery positions, and those positions afterwards.
struct EncodedTurn {
    positions: Positions,
    frames: Bytes,
}

/// A cache of encoded events, keyed by the recovery positions that members had before receiving them.
type EncodedTurns = HashMap<Positions, EncodedTurn>;

/// Ascending indexes of the queued events that one member must not receive.
type Skipped = SmallVec<[usize; 2]>;

/// Delivers a room's queued events to its recoverable members.
pub(super) fn deliver(fanout: &mut Fanout<'_>, id: RoomId) {
    let turn = fanout.rooms.take_recoverable_turn(id);
    // Return early: every join and leave calls this function, and must not cost a pass over the room's members.
    if turn.is_empty() {
        return;
    }
    let Fanout { env, clients, rooms, outgoing, tally } = fanout;
    let Some(room) = rooms.get(id) else { return };
    let exclusions = exclusions(Members::new(clients, rooms), room, &turn);
    let positions = room.recoverable().any(|(_, positions)| positions).then_some(*env);
    let events: Vec<TurnEvent<'_>> = turn.iter().map(|message| TurnEvent::new(&room.key, message, positions)).collect();
    let queue_bytes = env.queue_bytes();
    let volatile = and_volatile(&[], &turn);
    let bytes = turn.iter().map(|message| message.payload.len()).sum();
    // The cache of encoded events is keyed by encoding, and by whether the member's queue is full.
    let (namespace, mut cache) = (room.key.namespace(), HashMap::<_, EncodedTurns>::new());
    for (key, positions) in room.recoverable() {
        let Some(connection) = clients.get_mut(key) else { continue };
        let encoding = Encoding { parser: connection.parser(), positions, window: connection.window() };
        let is_full = !volatile.is_empty() && connection.is_full(bytes, queue_bytes);
        let socket = connection.socket_mut(namespace);
        let Some(session) = socket.and_then(|socket| socket.recovery.as_deref_mut()) else { continue };
        let skipped = exclusions.get(&key).map_or(&[][..], SmallVec::as_slice);
        if let Phase::Recovering(attempt) = &mut session.phase {
            without_skipped(&events, skipped).for_each(|events| attempt.hold(id, events.message));
            continue;
        }
        let (frames, without) = if skipped.is_empty() {
            let missed = if is_full { &volatile[..] } else { &[] };
            (
                frames_for(
                    session,
                    without_skipped(&events, missed),
                    encoding,
                    rooms.deflater(),
                    cache.entry((encoding, is_full)).or_default(),
                ),
                missed.len(),
            )
        } else {
            let without = if is_full { and_volatile(skipped, &turn) } else { skipped.into() };
            (
                encode_turn(without_skipped(&events, &without), encoding, rooms.deflater(), &mut session.positions),
                without.len(),
            )
        };
        tally.missed += (without - skipped.len()) as u64;
        if frames.is_empty() {
            continue;
        }
        tally.deliveries += (events.len() - without) as u64;
        if let Some(wire) = connection.websocket() {
            let next = wire.write_shared(&frames, queue_bytes, tally);
            clients.after_write(key, next, outgoing);
            continue;
        }
        if let Err(error) = connection.send_frames(&frames) {
            tracing::warn!(%error, "skipped messages that cannot be encoded for the client's parser");
        }
        if connection.polls_too_slowly(queue_bytes) {
            clients.mark_broken(key, CloseReason::SlowConsumer);
        }
        clients.mark_dirty(key);
    }
}

/// For each recoverable member, the indexes of the events in `turn` that exclude it.
fn exclusions(members: Members<'_>, room: &Room, turn: &[QueuedMessage]) -> HashMap<ConnKey, Skipped> {
    let mut exclusions: HashMap<ConnKey, Skipped> = HashMap::new();
    for (at, message) in turn.iter().enumerate() {
        let mut skip = |key: &ConnKey| {
            if room.is_recoverable(key) {
                let skipped = exclusions.entry(*key).or_default();
                if skipped.last() != Some(&at) {
                    skipped.push(at);
                }
            }
        };
        message.except.iter().for_each(|name| members.for_each_named(room.key.namespace(), name, &mut skip));
    }
    exclusions
}

impl TurnEvent<'_> {
    /// Prepares an event, with a position notice if `positions` is set.
    fn new<'a>(room: &RoomKey, message: &'a QueuedMessage, positions: Option<&Env>) -> TurnEvent<'a> {
        let at = message.at.map(|at| (room_hash(room, at.lineage), at.n));
        let positions = positions.filter(|_| message.at.is_some() || message.volatile);
        let notice = positions.and_then(|env| OpenEvent::of(&epochs::position_notice(env, room, message.at)));
        TurnEvent { message, at, event: OpenEvent::of(&message.payload), notice }
    }
}

/// The events that a member with a full queue misses: `skipped` plus all volatile ones.
fn and_volatile(skipped: &[usize], turn: &[QueuedMessage]) -> Skipped {
    (0..turn.len()).filter(|at| turn[*at].volatile || skipped.binary_search(at).is_ok()).collect()
}

fn without_skipped<'a>(events: &'a [TurnEvent<'a>], skipped: &'a [usize]) -> impl Iterator<Item = &'a TurnEvent<'a>> {
    events.iter().enumerate().filter(|(at, _)| skipped.binary_search(at).is_err()).map(|(_, events)| events)
}

/// Returns the events encoded for a session, from `cache` if possible, and advances the session's recovery positions.
fn frames_for<'a>(
    session: &mut Session,
    events: impl Iterator<Item = &'a TurnEvent<'a>>,
    encoding: Encoding,
    deflater: &Deflater,
    cache: &mut EncodedTurns,
) -> Bytes {
    if let Some(cached) = cache.get(&session.positions) {
        session.positions.copy_from(&cached.positions);
        return cached.frames.clone();
    }
    let before = session.positions.clone();
    let frames = encode_turn(events, encoding, deflater, &mut session.positions);
    cache.insert(before, EncodedTurn { positions: session.positions.clone(), frames: frames.clone() });
    frames
}

fn encode_turn<'a>(
    events: impl Iterator<Item = &'a TurnEvent<'a>>,
    encoding: Encoding,
    deflater: &Deflater,
    positions: &mut Positions,
) -> Bytes {
    let mut frames = Vec::new();
    for TurnEvent { message, at, event, notice } in events {
        // The notice carries the token from before the event, because the event itself may not arrive.
        let notice = notice.as_ref().filter(|_| encoding.positions).map(|notice| notice.with(&positions.to_token()));
        if let Some((place, n)) = *at {
            positions.advance(place, n);
        }
        let event = event.as_ref().map_or_else(|| message.payload.clone(), |event| event.with(&positions.to_token()));
        let one = notice.map_or(event.clone(), |notice| [notice, event].concat().into());
        match encoding.parser {
            Parser::Json => frames.extend_from_slice(&one),
            Parser::MsgPack | Parser::Old => match transcode(&one, encoding.parser) {
                Ok(one) => frames.extend_from_slice(&one),
                Err(error) => {
                    tracing::warn!(%error, "skipped a message that cannot be encoded for the members' parser");
                }
            },
        }
    }
    // Members at other positions get the same events with other tokens, and can share the compression of the rest.
    let compress = |window| deflater.compress_frames(&frames, window, positions.to_token().len() + AFTER_TOKEN_BYTES);
    encoding.window.and_then(compress).unwrap_or(frames).into()
}
