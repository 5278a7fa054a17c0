//! Compares replays with what a socket that stayed connected received, and checks each reason to refuse one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::wire::message::Frame;
use proptest::prelude::*;

use super::*;
use crate::{
    formats::envelope,
    metrics::RecoveryResult,
    shard::{
        recovery::{
            Checkpoint, Fence, Kind, Positions, Record, RecordedRoom, RoomMark, Trail, room_hash, unordered_key,
        },
        room::JoinOptions,
    },
    worker::{
        journal::{Effect, Entry, Journal, Park, source_of},
        publish_id,
    },
};

const WORKERS: [&str; 2] = ["workerAA", "workerBB"];

/// A connected socket of the first worker, and a node's journal.
#[derive(Default)]
struct World {
    journal: Journal,
    /// Serves as the time and as every worker's position.
    clock: u64,
    applied: Positions,
    sent: Positions,
    rooms: BTreeSet<String>,
    trail: Trail,
    last_emit: u64,
    /// Each event that the client was sent, with its token.
    events: Vec<(Bytes, String)>,
}

impl World {
    fn new() -> World {
        let mut world = World { rooms: ["0".to_owned()].into(), ..World::default() };
        world.journal.retain_for(Duration::from_secs(60), 0);
        for source in WORKERS.map(source_of) {
            world.journal.link(source, 0);
            world.applied.advance(source, 0);
        }
        world.trail.set_owner(source_of(WORKERS[0]), 0);
        world.checkpoint(Checkpoint::default());
        world
    }

    fn checkpoint(&mut self, next: Checkpoint) {
        let next = Checkpoint { time_us: self.clock, applied: self.applied.clone(), ..next };
        self.trail.push(next, &self.sent, WORKERS.map(source_of).into(), 0);
    }

    fn payload(&self) -> Bytes {
        (self.clock + 1).to_string().into()
    }

    fn apply(&mut self, worker: usize, room: &str, except: &[ByteString], effect: Effect) {
        self.clock += 1;
        let (source, position) = (source_of(WORKERS[worker]), self.clock);
        self.journal.append(
            "/",
            Entry { source, position, time_us: position, ..Entry::new(&[room.into()], except, effect.clone()) },
        );
        if let Effect::Emit { previous, .. } = effect {
            self.trail.note_emit(source, previous, position);
            self.last_emit = position;
        } else {
            self.journal.advance(source, position);
            self.applied.advance(source, position);
            if !self.rooms.contains(room) || except.iter().any(|room| self.rooms.contains(&**room)) {
                return;
            }
        }
        match effect {
            Effect::Broadcast(frames) | Effect::Emit { frames, .. } => {
                self.sent.advance(source, position);
                self.events.push((frames, self.sent.to_token()));
            }
            Effect::Join(joined) if self.rooms.insert(joined[0].clone()) => {
                self.checkpoint(Checkpoint { joined, ..Checkpoint::default() });
            }
            Effect::Leave(left) if self.rooms.remove(&left[0]) => {
                self.checkpoint(Checkpoint { left, ..Checkpoint::default() });
            }
            Effect::Join(_) | Effect::Leave(_) | Effect::Disconnect | Effect::Park(_) => {}
        }
    }

    fn emit(&mut self) {
        self.apply(0, "id", &[], Effect::Emit { previous: self.last_emit, frames: self.payload() });
    }

    fn park(&mut self, changes: u32, state: &'static str) {
        self.apply(0, "id", &[], Effect::Park(Park { claim: 0, last: self.last_emit, changes, state: state.into() }));
    }

    fn record(&self) -> Record {
        let room = |name: &String| RecordedRoom {
            name: name.clone(),
            fence: Some(Fence { lineage: 0, n: 0 }),
            manner: JoinOptions::default(),
        };
        let (rooms, trail) = (self.rooms.iter().map(room).collect(), Some(self.trail.for_record(false)));
        Record::decode(&Record { kind: Kind::Live, socket: "id".into(), rooms, trail, ..Record::claim(0) }.encode())
            .unwrap()
    }

    /// Recovers a client that has the first `received` events.
    fn recover(&self, record: Record, received: usize, frames: &[Vec<Arc<Frame>>]) -> Result<Replay, RecoveryResult> {
        let mut claimed =
            ClaimedSession::new("/", record, self.events[..received].last().map(|(_, token)| token.as_str()))?;
        let excerpt = serde_json::to_vec(&self.journal.excerpt(claimed.query())).unwrap();
        let mut entries = claimed.prove([&serde_json::from_slice(&excerpt).unwrap()].into_iter())?;
        let (source, position) = (source_of(WORKERS[0]), self.clock + 1);
        claimed.take_over(&entries, 1, 0, (source, self.clock));
        let live = Entry::new(&["id".into()], &[], Effect::Emit { previous: 0, frames: "from the new socket".into() });
        entries.insert((source, position), Arc::new(Entry { source, position, ..live }));
        Replay::of(&claimed, &entries, frames, &Positions::default())
    }
}

fn payloads(replay: &Replay) -> Vec<Bytes> {
    replay.events.iter().map(|event| event.frames.clone()).collect()
}

#[test]
fn a_frozen_worker_ends_a_recovered_session_only_if_it_has_changed_the_old_socket() {
    for (emits, joins, state, expected) in [
        (false, 0, "data", Ok(())),
        (true, 0, "data", Err(RecoveryResult::Ended)),
        (false, 1, "data", Err(RecoveryResult::Ended)),
        (false, 0, "", Err(RecoveryResult::Ended)),
    ] {
        let mut world = World::new();
        world.emit();
        world.trail.save("data".into());
        let record = Record { kind: Kind::Away, trail: Some(world.trail.for_record(true)), ..world.record() };
        let mut claimed = ClaimedSession::new("/", record, None).unwrap();
        let entries = claimed.prove(world.journal.excerpt(claimed.query()).iter()).unwrap();
        claimed.take_over(&entries, 1, 0, (source_of(WORKERS[1]), world.clock));
        if emits {
            world.emit();
        }
        world.park(joins, state);
        let record = Record::decode(&claimed.to_record(Kind::Away).encode()).unwrap();
        assert_eq!(world.recover(record, 0, &[]).map(drop), expected, "{emits} {joins} {state}");
    }
}

proptest! {
    #[test]
    fn the_replay_is_the_rest_of_what_a_connected_socket_gets_however_old_the_record_and_the_token_are(
        steps in prop::collection::vec((0..7, 0..2_usize, 0..3, 0..4), 0..30),
        record_at in any::<prop::sample::Index>(),
        received in any::<prop::sample::Index>(),
    ) {
        let mut world = World::new();
        let mut records = vec![world.record()];
        for (kind, worker, room, other) in steps {
            let (room, other) = (format!("{room}"), format!("{other}"));
            match kind {
                0 | 1 => world.apply(worker, &room, &[], Effect::Join(vec![other])),
                2 => world.apply(worker, &room, &[], Effect::Leave(vec![other])),
                3 => world.emit(),
                4 => world.checkpoint(Checkpoint::default()),
                _ => world.apply(worker, &room, &[other.into()], Effect::Broadcast(world.payload())),
            }
            records.push(world.record());
        }
        world.park(0, "state");
        let received = received.index(world.events.len() + 1);
        let replay = world.recover(record_at.get(&records).clone(), received, &[]).unwrap();
        prop_assert_eq!(payloads(&replay), world.events[received..].iter().map(|it| it.0.clone()).collect::<Vec<_>>());
        prop_assert!(replay.rooms.keys().eq(&world.rooms));
    }
}

#[test]
fn a_recovery_fails_if_anything_is_unknown() {
    let failure = |fault: fn(&mut World)| {
        let mut world = World::new();
        fault(&mut world);
        world.recover(world.record(), 0, &[]).err()
    };
    assert_eq!(failure(|world| world.park(0, "state")), None);
    assert_eq!(failure(|_| {}), Some(RecoveryResult::Unreachable));
    assert_eq!(failure(|world| world.park(0, "")), Some(RecoveryResult::Ended));
    assert_eq!(failure(|world| world.park(1, "state")), Some(RecoveryResult::Unfenced));
    let lost_emit = |world: &mut World| {
        (world.clock, world.last_emit) = (1, 1);
        world.emit();
        world.park(0, "state");
    };
    let broken_link = |world: &mut World| {
        world.journal.unlink(source_of(WORKERS[1]), 1);
        world.journal.link(source_of(WORKERS[1]), 5);
        world.park(0, "state");
    };
    let unnumbered = |world: &mut World| {
        world.journal.append("/", Entry::new(&["0".into()], &[], Effect::Broadcast(Bytes::new())));
        world.park(0, "state");
    };
    assert_eq!([lost_emit, broken_link, unnumbered].map(failure), [Some(RecoveryResult::NotRetained); 3]);
}

#[test]
fn a_record_that_lacks_a_move_to_another_worker_or_link_is_not_used() {
    for worker in 0..WORKERS.len() {
        let mut world = World::new();
        world.park(0, "state");
        world.apply(worker, "id", &[], Effect::Park(Park { claim: 0, last: 0, changes: 1, state: "later".into() }));
        assert_eq!(world.recover(world.record(), 0, &[]).err(), Some(RecoveryResult::Unfenced));
    }
}

#[test]
fn a_stored_message_that_the_client_got_before_its_marker_is_not_repeated() {
    let (mut world, room) = (World::new(), mesh::room::RoomKey::new("/", "0"));
    world.apply(1, "0", &[], Effect::Broadcast(world.payload()));
    world.park(0, "state");
    let frame = Frame { room, id: publish_id(WORKERS[1], 1).into(), ..envelope::tests::frame_of("/", 1, "1".into()) };
    let keys = [room_hash(&frame.room, frame.lineage), unordered_key(&frame.room, source_of(WORKERS[1]))];
    world.events[0].1 = Positions::from_iter(keys.map(|key| (key, 1))).to_token();
    assert!(world.recover(world.record(), 1, &[vec![Arc::new(frame)]]).unwrap().events.is_empty());
}

#[test]
fn a_history_room_is_replayed_in_its_own_order() {
    let mut world = World::new();
    (0..2).for_each(|worker| world.apply(worker, "0", &[], Effect::Broadcast(world.payload())));
    world.emit();
    world.park(0, "state");
    let stored = [publish_id(WORKERS[1], 2), String::new(), publish_id(WORKERS[0], 1)];
    let frame = |(n, id): (u64, String)| {
        let room = mesh::room::RoomKey::new("/", "0");
        Arc::new(Frame { room, id: id.into(), ..envelope::tests::frame_of("/", n, "api".into()) })
    };
    let replay = world.recover(world.record(), 0, &[(1..).zip(stored).map(frame).collect()]).unwrap();
    assert_eq!(payloads(&replay), ["2", "api", "1", "3"]);
}

#[test]
fn a_room_is_read_from_the_last_mark_whose_messages_the_client_has() {
    let (mut world, room) = (World::new(), mesh::room::RoomKey::new("/", "0"));
    let at = |n| Positions::from_iter([(room_hash(&room, 0), n)]);
    world.trail.mark_rooms(RoomMark { heads: at(50), sent: at(3) });
    world.trail.mark_rooms(RoomMark { heads: at(90), sent: at(60) });
    let start =
        |n| ClaimedSession::new("/", world.record(), Some(&at(n).to_token())).unwrap().position_in(&room).unwrap().n;
    assert_eq!([2, 3, 55, 60, 95].map(start), [2, 50, 55, 90, 95]);
}
