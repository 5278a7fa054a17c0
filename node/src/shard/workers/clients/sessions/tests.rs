//! Tests of the decisions about attempts, links and checkpoints.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mesh::room::RoomKey;
use protocol::engine::Message;

use super::*;
use crate::{
    policy::credentials::Credentials,
    runtime::clock,
    shard::{
        recovery::{
            Checkpoint, Fence, Mode, Phase, Session, SessionId, Trail, missed::ClaimedSession, room_hash, shown,
        },
        room::Rooms,
        socket_ref::Requester,
    },
    worker::{
        command::{Hello, Start},
        journal::Journal,
        link::{Link, LinkId},
    },
};

const PID: &str = "AAAAAAAAAAAAAAAAAAAAAA";
const WORKERS_PID: &str = "AAAAAAAAAAAAAAAAAAAA";
const WORKER: u64 = 7;

fn at(key: u64, position: u64) -> Positions {
    [(key, position)].into_iter().collect()
}

fn attempt(pid: &str) -> (Sessions, SocketRef) {
    let (mut sessions, socket) = (Sessions::default(), Requester::Program.socket_ref());
    let (credentials, mode) = (Credentials::default().hash_for(pid), Mode::Worker { recover: true });
    let claimant =
        Claimant { socket: socket.clone(), pid: pid.into(), token: None, window: Duration::MAX, credentials, mode };
    sessions.connects.insert(&socket, Credentials::default());
    assert!(sessions.begin(&claimant, &Encoded { head: Message::Text("0".into()), attachments: Vec::new() }));
    (sessions, socket)
}

/// A session in the room "chat", which it has joined at offset 5.
fn member() -> (Session, Rooms, RoomState) {
    let ([id, _], mut rooms, key) = (SessionId::candidates(PID), Rooms::default(), RoomKey::new("/", "chat"));
    let room = RoomState { id: rooms.find_or_create(&key), key, fence: Some(Fence { lineage: 1, n: 5 }) };
    let (mut session, mut trail) = (Session::new(id, None, Phase::Live), Trail::default());
    trail.save(Bytes::from_static(b"state"));
    session.trail = Some(Box::new(trail));
    let mut tracked = Tracked::of(&mut session).unwrap();
    let joined = tracked.join(&room).unwrap();
    tracked.push(joined, &Positions::default(), Vec::new(), 0);
    (session, rooms, room)
}

fn claim(session: &Session, rooms: &Rooms) -> Result<ClaimedSession, RecoveryResult> {
    ClaimedSession::new("/", session.record(Kind::Away, "old id", 0, None, rooms), Some(&session.positions.to_token()))
}

#[test]
fn an_unknown_session_is_left_to_the_workers_if_it_began_there() {
    use RecoveryResult::{Expired, Unknown};
    for (pid, why, is_final) in [(PID, Unknown, true), (WORKERS_PID, Unknown, false), (WORKERS_PID, Expired, true)] {
        let (mut sessions, socket) = attempt(pid);
        assert_eq!(sessions.handle_failure(&socket, why), Failure { is_final, last_record: Kind::Away });
    }
}

#[test]
fn only_a_client_whose_ticket_was_spent_on_its_own_session_reconnects_after_a_refusal() {
    use RecoveryResult::{Expired, OtherUser};
    for (is_requested, why, is_spent) in [(true, Expired, true), (true, OtherUser, false), (false, Expired, false)] {
        let (mut sessions, socket) = attempt(PID);
        let (attempt, (to, mut user)) = (sessions.attempts.get_mut(&socket).unwrap(), oneshot::channel());
        if is_requested {
            attempt.verify(to);
        }
        attempt.handle_verified(Some("ann".into()));
        assert_eq!(user.try_recv().is_ok(), is_requested);
        assert_eq!(sessions.handle_failure(&socket, why).last_record == Kind::Ended, is_spent);
        assert_eq!(matches!(sessions.handle_refusal(socket.key, &socket.namespace), Refusal::Reconnect(_)), is_spent);
    }
}

#[test]
fn a_replay_needs_the_session_and_all_its_rooms_without_a_gap() {
    let ((mut sessions, socket), (session, rooms, room), journal) = (attempt(PID), member(), Journal::default());
    journal.retain_for(Duration::from_secs(60), 0);
    let failure =
        |it: &Sessions| it.attempts.get(&socket).unwrap().replay(&journal, &Positions::default(), |_| None).err();
    assert!(failure(&sessions).is_some());
    let taken = Taken { id: session.id.clone(), session: claim(&session, &rooms).unwrap(), remote: Vec::new() };
    sessions.attempts.get_mut(&socket).unwrap().take(taken);
    assert_eq!([0, 1].map(|claim| sessions.attempts.holder_of("old id", claim)), [None, Some(socket.key)]);
    assert_eq!(failure(&sessions), Some(RecoveryResult::Unfenced));
    sessions.attempts.watch(&socket, &room.key);
    assert_eq!(failure(&sessions), None);
    sessions.attempts.note_gap(&room.key);
    assert_eq!(failure(&sessions), Some(RecoveryResult::Lineage));
}

#[test]
fn a_recovery_waits_only_for_operations_that_can_still_be_applied() {
    let mut received = Received::default();
    let reached = |it: &Received| [2, 3, 4].map(|applied| it.has_reached(&at(WORKER, applied), &at(WORKER, 4)));
    received.advance(WORKER, 3);
    assert_eq!(reached(&received), [false, false, true]);
    received.unlink(WORKER, clock::now());
    assert_eq!(reached(&received), [false, true, true]);
}

#[test]
fn a_new_link_closes_clients_only_after_a_gap() {
    let link = |position, start| Link::new(LinkId(0), Hello { position, start, ..Hello::default() }, 0);
    let mut received = Received::default();
    received.link(Arc::new(link(4, Start::Fresh)), 0);
    assert_eq!(received.missing_before(&link(4, Start::Fresh)), Missing::Nothing);
    assert_eq!(received.missing_before(&link(5, Start::Fresh)), Missing::Harmless);
    assert_eq!(received.missing_before(&link(5, Start::Gap)), Missing::Events);
}

#[test]
fn a_checkpoint_names_the_stored_messages_that_the_client_was_sent() {
    let (mut session, _, room) = member();
    session.positions = at(room_hash(&room.key, 1), 8);
    let (sent, mut tracked) = (session.positions.clone(), Tracked::of(&mut session).unwrap());
    assert_eq!([tracked.join(&room), tracked.note_history(&room, 0, false)], [None, None]);
    assert_eq!(tracked.note_history(&room, 2, false).unwrap().required, sent);
    assert_eq!(tracked.leave(&room).unwrap().departures.len(), 1);
    assert_eq!(tracked.leave(&room), None);
}

#[test]
fn a_token_that_is_ahead_of_a_waiting_operation_does_not_recover() {
    for (applied, expected) in [(9, None), (8, Some(RecoveryResult::NotRetained))] {
        let (mut session, rooms, _) = member();
        session.positions = at(WORKER, 9);
        let next = Checkpoint { applied: at(WORKER, applied), ..Checkpoint::default() };
        Tracked::of(&mut session).unwrap().push(next, &at(WORKER, 9), vec![WORKER], 0);
        assert_eq!(claim(&session, &rooms).err(), expected);
    }
}

#[test]
fn a_token_keeps_only_the_positions_of_its_rooms_and_workers() {
    let (mut session, _, room) = member();
    let keys = [WORKER, room_hash(&room.key, 1), room_hash(&room.key, 2), 99];
    session.positions = keys.into_iter().map(|key| (key, 1)).collect();
    let rooms = [room];
    Tracked::of(&mut session).unwrap().prune_token(&rooms, &at(WORKER, 1), 2, false);
    assert_eq!(keys.map(|key| session.positions.of(key)), [1; 4]);
    Tracked::of(&mut session).unwrap().prune_token(&rooms, &at(WORKER, 1), 1, false);
    assert_eq!(keys.map(|key| session.positions.of(key)), [1, 1, 0, 0]);
}

#[test]
fn pruning_a_token_keeps_what_a_rejoining_client_needs_to_avoid_a_repeated_replay() {
    let (mut session, _, room) = member();
    session.positions = shown::inherit(&at(99 << 32, 1));
    shown::set_bookmark(&mut session.positions, &room.key, mesh::slot::Position { lineage: 9, n: 1 });
    let (own, bookmark, rooms) = (room_hash(&room.key, 1), shown::bookmark_key(&room.key), [room]);
    let prune = |session: &mut Session, is_returning| {
        Tracked::of(session).unwrap().prune_token(&rooms, &Positions::default(), 0, is_returning);
        Vec::from_iter(session.positions.iter().map(|(key, _)| key))
    };
    assert_eq!(prune(&mut session, true).len(), 2);
    assert_eq!(prune(&mut session, false), [bookmark]);
    session.positions.advance(own, 6);
    assert_eq!(prune(&mut session, false), [own]);
}
