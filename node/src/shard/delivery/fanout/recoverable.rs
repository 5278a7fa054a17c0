//! Delivers room events to recoverable members. Each event carries a recovery token as its last argument. A *turn* here
//! is the batch of events queued for a room since its last delivery.
//!
//! Invariants:
//! - A turn is encoded once for all members at the same positions, and each member receives it in one write.
//! - Members at other positions get copies, whose bodies they share while those wait in their backlogs.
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
    formats::conn_key::ConnKey,
    shard::{
        connection::clients::Clients,
        delivery::{epochs, members::Members},
        env::Env,
        recovery::{Phase, Positions, room_hash},
        room::{Batch, Encoding, QueuedMessage, Recipient, Room, RoomId},
        transport::{
            bodies::{AFTER_TOKEN_BYTES, Sharing},
            deflate::Deflater,
        },
    },
};

/// Further encodings of a turn are not cached, because every member may be at positions of its own.
const CACHE_BYTES_MAX: usize = 2 << 20;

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
    events: u64,
}

/// A cache of encoded events, keyed by the recovery positions that members had before receiving them.
type EncodedTurns = HashMap<Positions, EncodedTurn>;

/// Ascending indexes of the queued events that one member must not receive.
type Skipped = SmallVec<usize, 2>;

/// Delivers a batch of a room's queued events to the recoverable members that it names.
pub(super) fn deliver(fanout: &mut Fanout<'_>, id: RoomId, Batch { messages: turn, members }: &Batch) {
    if turn.is_empty() || members.is_empty() {
        return;
    }
    let Fanout { env, clients, rooms, tally } = fanout;
    let Some(room) = rooms.get(id) else { return };
    let exclusions = exclusions(Members::new(clients, rooms), room, turn);
    let positions = members.iter().any(|(_, member)| member.encoding.positions).then_some(*env);
    let events: Vec<TurnEvent<'_>> = turn.iter().map(|message| TurnEvent::new(&room.key, message, positions)).collect();
    let queue_bytes = env.queue_bytes();
    let has_volatile = turn.iter().any(|message| message.volatile);
    let bytes = turn.iter().map(|message| message.payload.len()).sum();
    // The cache of encoded events is keyed by encoding, by the first event, and by whether the member's queue is full.
    let (mut cache, mut cached_bytes) = (HashMap::<_, EncodedTurns>::new(), 0);
    let room = room.key.clone();
    let namespace = room.namespace();
    for &(key, Recipient { encoding, next }) in members {
        let probe = clients.traced().probe(key).cloned();
        let Some(connection) = clients.get_mut(key) else { continue };
        // An upgrade from polling changes the window.
        let encoding = Encoding { window: connection.window(), ..encoding };
        let is_full = has_volatile && connection.is_full(bytes, queue_bytes);
        let socket = connection.socket_mut(namespace);
        let Some(session) = socket.and_then(|socket| socket.recovery.as_deref_mut()) else { continue };
        let skipped = exclusions.get(&key).map_or(&[][..], SmallVec::as_slice);
        let addressed = (next..).zip(&events[next..]).filter(|(at, event)| {
            (encoding.presence || !event.message.is_presence) && skipped.binary_search(at).is_err()
        });
        let addressed = addressed.map(|(_, event)| event);
        if let Phase::Recovering(attempt) = &mut session.phase {
            addressed.for_each(|event| attempt.hold(id, event.message));
            continue;
        }
        if is_full {
            for event in addressed.clone().filter(|event| event.message.volatile) {
                tally.missed += 1;
                probe.as_ref().inspect(|probe| probe.show_skipped(&event.message.payload, Parser::Json));
            }
        }
        let sent = addressed.filter(|event| !(is_full && event.message.volatile));
        let turns = skipped.is_empty().then(|| cache.entry((encoding, next, is_full)).or_default());
        let (frames, count, token_bytes) = if let Some(cached) =
            turns.as_ref().and_then(|it| it.get(&session.positions))
        {
            session.positions.copy_from(&cached.positions);
            (cached.frames.clone(), cached.events, None)
        } else {
            let vacancy = turns.filter(|_| cached_bytes < CACHE_BYTES_MAX).map(|it| (it, session.positions.clone()));
            let (frames, events, token_bytes) = encode_turn(sent, encoding, rooms.deflater(), &mut session.positions);
            if let Some((turns, before)) = vacancy {
                cached_bytes += frames.len();
                turns.insert(
                    before,
                    EncodedTurn { positions: session.positions.clone(), frames: frames.clone(), events },
                );
            }
            (frames, events, Some(token_bytes))
        };
        if frames.is_empty() {
            continue;
        }
        tally.deliveries += count;
        let sharing = token_bytes.map(|bytes| rooms.bodies().before_token(bytes, namespace));
        if let Some(wire) = connection.websocket() {
            let next = wire.write_shared(&frames, sharing, env.burst_bytes(), tally);
            clients.after_write(key, next);
            continue;
        }
        queue_for_poll(clients, key, &frames, sharing, env);
    }
}

fn queue_for_poll(clients: &mut Clients, key: ConnKey, frames: &Bytes, sharing: Option<Sharing<'_>>, env: &Env) {
    let Some(connection) = clients.get_mut(key) else { return };
    if let Err(error) = connection.send_frames(frames, sharing) {
        tracing::warn!(%error, "skipped messages that cannot be encoded for the client's parser");
    }
    if connection.polls_too_slowly(env.burst_bytes()) {
        clients.mark_broken(key, CloseReason::SlowConsumer);
    }
    clients.mark_dirty(key);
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
        let positions = positions.filter(|_| message.has_position());
        let notice = positions.and_then(|env| OpenEvent::of(&epochs::position_notice(env, room, message.at)));
        TurnEvent { message, at, event: OpenEvent::of(&message.payload), notice }
    }
}

/// Advances `positions`, and returns the encoded events, their number, and the length of the last token.
fn encode_turn<'a>(
    events: impl Iterator<Item = &'a TurnEvent<'a>>,
    encoding: Encoding,
    deflater: &Deflater,
    positions: &mut Positions,
) -> (Bytes, u64, usize) {
    let (mut frames, mut count) = (Vec::new(), 0);
    let mut token = positions.to_token();
    for TurnEvent { message, at, event, notice } in events {
        // The notice carries the token from before the event, because the event itself may not arrive.
        let notice = notice.as_ref().filter(|_| encoding.positions).map(|notice| notice.with(&token));
        if at.is_some() || message.source.is_some() {
            at.iter().chain(&message.source).for_each(|(key, n)| positions.advance(*key, *n));
            token = positions.to_token();
        }
        let event = event.as_ref().map_or_else(|| message.payload.clone(), |event| event.with(&token));
        count += 1;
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
    let compress = |window| deflater.compress_frames(&frames, window, token.len() + AFTER_TOKEN_BYTES);
    (encoding.window.and_then(compress).unwrap_or(frames).into(), count, token.len())
}
