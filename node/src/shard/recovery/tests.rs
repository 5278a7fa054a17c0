//! Tests of records, tokens and recovery decisions: encodings round-trip, and every cause of `recovered: false` is
//! detected.
//!
//! No test here needs a connection, a clock or the mesh.

use std::time::Duration;

use mesh::room::RoomKey;

use super::*;
use crate::{
    metrics::Credential,
    policy::credentials::HandshakeCredentials,
    shard::{room::JoinOptions, socket_ref::Requester},
};

const WINDOW: Duration = Duration::from_secs(120);

fn fenced(name: &str, n: u64) -> RecordedRoom {
    RecordedRoom {
        name: name.to_owned(),
        fence: Some(Fence { lineage: 7, n }),
        manner: JoinOptions { asked: true, ..JoinOptions::default() },
    }
}

fn record(kind: Kind, claim: u64, rooms: Vec<RecordedRoom>) -> Record {
    Record { kind, claim, socket: "s".to_owned(), user: Some("ada".to_owned()), rooms, ..Record::claim(1) }
}

fn stored(n: u64, record: Record) -> StoredRecord {
    StoredRecord { n, time_ms: n * 1_000, record }
}

fn token(positions: &[(&str, u64, u64)]) -> String {
    let mut all = Positions::default();
    for (room, lineage, n) in positions {
        all.advance(room_hash(&RoomKey::new("/", room), *lineage), *n);
    }
    all.to_token()
}

#[test]
fn a_token_round_trips_and_equal_positions_give_equal_tokens() {
    let there = token(&[("a", 1, 5), ("b", 1, 1 << 50)]);
    assert_eq!(there, token(&[("b", 1, 1 << 50), ("a", 1, 5)]), "the order of insertion does not matter");
    let back = Positions::from_token(&there).unwrap();
    assert_eq!(back.at(room_hash(&RoomKey::new("/", "b"), 1)), Some(1 << 50));
    assert_eq!(back.at(room_hash(&RoomKey::new("/", "b"), 2)), None, "a position applies to one lineage only");
    assert_eq!(Positions::from_token(&token(&[])), Some(Positions::default()));
    assert!(there.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)), "needs no escapes");
}

#[test]
fn a_token_of_format_1_keeps_its_position() {
    // Release 0.7.0 sent this token with message 130 of `lobby`. The token format is the same as in 0.1.0.
    let (sent, lineage) = ("AQJjS7Xyk9XAggEYcQ", crate::formats::envelope::lineage("i-2Y9BXXkDQ").unwrap());
    assert_eq!(Positions::from_token(sent).unwrap().at(room_hash(&RoomKey::new("/", "lobby"), lineage)), Some(130));
    assert_eq!(token(&[("lobby", lineage, 130)]), sent);
}

#[test]
fn malformed_tokens_are_rejected() {
    let good = token(&[("a", 1, 5)]);
    for bad in ["", "hello", "AQ", &good[1..], &good[..good.len() - 1], &"A".repeat(4_000)] {
        assert_eq!(Positions::from_token(bad), None, "{bad}");
    }
    let mut other = good.into_bytes();
    other[4] ^= 1;
    assert_eq!(Positions::from_token(std::str::from_utf8(&other).unwrap()), None);
}

#[test]
fn a_position_never_goes_back() {
    let mut positions = Positions::default();
    positions.advance(1, 9);
    positions.advance(1, 4);
    assert_eq!(positions.at(1), Some(9));
    positions.forget(1);
    assert_eq!(positions, Positions::default());
}

#[test]
fn the_newest_claim_wins_and_the_newest_record_counts() {
    let all = [
        stored(1, record(Kind::Live, 0, vec![])),
        stored(2, record(Kind::Live, 0, vec![fenced("a", 1)])),
        stored(3, Record::claim(2)),
    ];
    assert_eq!(choose(&all, 3, WINDOW), Ok(record(Kind::Live, 0, vec![fenced("a", 1)])));
    let later = [&all[..], &[stored(4, Record::claim(3))]].concat();
    assert_eq!(choose(&later, 3, WINDOW), Err(RecoveryResult::Taken));
    assert!(choose(&later, 4, WINDOW).is_ok());
}

#[test]
fn late_writes_of_an_earlier_holder_are_ignored() {
    let all = [
        stored(1, record(Kind::Live, 0, vec![])),
        stored(2, Record::claim(2)),
        stored(3, record(Kind::Live, 2, vec![fenced("a", 1)])),
        // A late record from the previous socket, which the claim at offset 2 disconnected.
        stored(4, record(Kind::Away, 0, vec![])),
        stored(5, Record::claim(3)),
    ];
    assert_eq!(choose(&all, 5, WINDOW), Ok(record(Kind::Live, 2, vec![fenced("a", 1)])));
}

#[test]
fn a_claim_without_a_record_leaves_the_session_as_it_was() {
    let all = [stored(1, record(Kind::Live, 0, vec![])), stored(2, Record::claim(2)), stored(3, Record::claim(3))];
    assert!(choose(&all, 3, WINDOW).is_ok(), "the first claimant failed before its client got a reply");
    assert_eq!(choose(&all[1..], 3, WINDOW), Err(RecoveryResult::Unknown));
}

#[test]
fn an_ended_or_expired_session_is_not_recovered() {
    let ended = [stored(1, record(Kind::Ended, 0, vec![])), stored(2, Record::claim(2))];
    assert_eq!(choose(&ended, 2, WINDOW), Err(RecoveryResult::Ended));
    let away = |n| [stored(1, record(Kind::Away, 0, vec![])), stored(n, Record::claim(2))];
    assert!(choose(&away(121), 121, WINDOW).is_ok());
    assert_eq!(choose(&away(122), 122, WINDOW), Err(RecoveryResult::Expired));
}

#[test]
fn a_session_with_too_many_rooms_is_not_recovered() {
    let crowded = Record { crowded: true, ..record(Kind::Live, 0, vec![]) };
    assert_eq!(
        choose(&[stored(1, crowded), stored(2, Record::claim(2))], 2, WINDOW),
        Err(RecoveryResult::TooManyRooms)
    );
}

#[test]
fn a_room_resumes_from_the_token_and_never_before_the_fence() {
    let record = record(Kind::Live, 0, vec![fenced("a", 10), fenced("b", 10), fenced("c", 10)]);
    // The position in room b is from before the join, and the one in room c is from another epoch.
    let token = token(&[("a", 7, 15), ("b", 7, 4), ("c", 6, 99), ("left", 7, 3)]);
    let after: Vec<u64> = plan("/", &record, None, Some(&token)).unwrap().iter().map(|plan| plan.after).collect();
    assert_eq!(after, [15, 10, 10]);
    let none: Vec<u64> = plan("/", &record, None, None).unwrap().iter().map(|plan| plan.after).collect();
    assert_eq!(none, [10, 10, 10], "nothing was sent to a client without a token");
}

#[test]
fn a_plan_is_refused_for_a_bad_token_or_a_pending_join() {
    let good = record(Kind::Live, 0, vec![fenced("user:ada", 1)]);
    let tried = |record: &Record, own, token| plan("/", record, own, token).map(|_| ());
    assert_eq!(tried(&good, Some("user:ada"), None), Ok(()));
    assert_eq!(tried(&good, Some("user:ada"), Some("hello")), Err(RecoveryResult::BadToken));
    let entering = RecordedRoom { fence: None, ..fenced("a", 1) };
    let entering = record(Kind::Live, 0, vec![fenced("user:ada", 1), entering]);
    assert_eq!(tried(&entering, Some("user:ada"), None), Err(RecoveryResult::Unfenced));
    let early = record(Kind::Live, 0, vec![]);
    assert_eq!(tried(&early, Some("user:ada"), None), Err(RecoveryResult::Unfenced));
}

#[test]
fn a_record_round_trips_and_unknown_fields_are_ignored() {
    let record = record(Kind::Away, 3, vec![fenced("a", 1)]);
    assert_eq!(Record::decode(&record.encode()), Some(record));
    let later = br#"{"kind":"live","claim":0,"socket":"s","node":1,"later":[1]}"#;
    assert_eq!(Record::decode(later).map(|record| record.kind), Some(Kind::Live));
    assert_eq!(Record::decode(b"{}"), None);
}

#[test]
fn a_private_id_is_recent_for_three_seconds_also_when_its_time_wraps() {
    for created in [1_800_000_000_u64, (27_000 << 16) - 1, 27_000 << 16] {
        let mut bytes = [7; 16];
        bytes[..2].copy_from_slice(&created.to_be_bytes()[6..]);
        let recent = (created - 9..created + 9).filter(|now| is_recent_pid(&pid(bytes), now * 1_000_000));
        assert!(recent.eq(created - 1..=created + 3), "{created}");
    }
    assert!(!is_recent_pid("", 0) && !is_recent_pid("not base64", 0));
}

#[test]
fn a_client_requests_recovery_in_its_auth_if_the_namespace_allows_it() {
    let pid = pid([7; 16]);
    let auth = format!(r#"{{"recovery":true,"pid":"{pid}","offset":"o","token":{{"deep":[1]}}}}"#);
    let back = Some(RecoveryIntent::Recover { pid: pid.clone(), token: Some("o".to_owned()) });
    assert_eq!(RecoveryIntent::of(Recovery::Asked, Some(&auth)), back);
    assert_eq!(RecoveryIntent::of(Recovery::Off, Some(&auth)), None);
    assert_eq!(RecoveryIntent::of(Recovery::Asked, Some(&format!(r#"{{"pid":"{pid}"}}"#))), None);
    assert_eq!(RecoveryIntent::of(Recovery::Asked, Some(r#"{"recovery":true}"#)), Some(RecoveryIntent::Begin));
    assert_eq!(RecoveryIntent::of(Recovery::Always, None), Some(RecoveryIntent::Begin));
    assert_eq!(RecoveryIntent::of(Recovery::Always, Some(r#"{"pid":7}"#)), Some(RecoveryIntent::Begin));
    assert_eq!(RecoveryIntent::of(Recovery::Always, Some(r#"{"pid":"short"}"#)), Some(RecoveryIntent::Begin));
    let odd = format!(r#"{{"pid":"{pid}","offset":7}}"#);
    let unreadable = Some(RecoveryIntent::Recover { pid, token: Some(String::new()) });
    assert_eq!(
        RecoveryIntent::of(Recovery::Always, Some(&odd)),
        unreadable,
        "an invalid token differs from a missing one"
    );
}

#[test]
fn a_session_goes_only_to_its_own_user() {
    let hash = |auth| HandshakeCredentials::default().with_auth(Some(auth)).hash_for("pid");
    let (same, other) = (hash(r#"{"token":1}"#), hash(r#"{"token":2}"#));
    let check = |owner: Option<&str>, stored, mode, credentials, has_ended| {
        let record = Record { user: owner.map(str::to_owned), credentials: stored, ..record(Kind::Live, 0, vec![]) };
        let socket = Requester::Program.socket_ref();
        Claimant { socket, pid: "pid".into(), token: None, window: WINDOW, credentials, mode }
            .check(&record, || has_ended)
    };
    let built_in = |user: Option<&str>| Mode::BuiltIn { user: user.map(str::to_owned) };
    let refused = Err(Credential::Auth);
    assert_eq!(check(Some("ada"), Some(same), built_in(Some("ada")), other, false), Ok(()), "a refreshed token");
    for (owner, user) in [(Some("ada"), Some("bob")), (Some("ada"), None), (None, Some("bob"))] {
        assert_eq!(check(owner, Some(same), built_in(user), same, true), Err(Credential::User));
    }
    for (mode, after_the_end) in
        [(built_in(None), Ok(())), (Mode::Worker { recover: false }, Ok(())), (Mode::Worker { recover: true }, refused)]
    {
        assert_eq!(check(None, Some(same), mode.clone(), same, false), Ok(()));
        assert_eq!(check(None, Some(same), mode.clone(), other, false), refused);
        assert_eq!(check(None, Some(same), mode.clone(), other, true), after_the_end);
        assert_eq!(check(None, None, mode, other, false), Ok(()), "a record from before an upgrade");
    }
}

#[test]
fn the_name_of_a_record_cannot_be_presented_as_a_private_id() {
    let pid = pid([7; 16]);
    let [hashed, plain] = SessionId::candidates(&pid).map(|id| id.room("/").room()[1..].to_owned());
    assert_eq!(plain, pid);
    // Stored sessions depend on this name.
    assert_eq!(hashed, "U0ecVxFb0UtVND-84jnZUz4T");
    let auth = format!(r#"{{"pid":"{hashed}"}}"#);
    assert_eq!(RecoveryIntent::of_worker_client(Some(&auth)), Some(RecoveryIntent::Begin));
}

#[test]
fn the_record_of_a_workers_session_from_release_0_2_0_is_read_whole() {
    let stored = include_str!("tests/worker-record-0.2.0.json").trim_end();
    let record = Record::decode(stored.as_bytes()).unwrap();
    assert!(record.credentials.is_none() && !record.trail.as_ref().unwrap().state().is_empty());
    assert_eq!(record.encode(), stored);
}

#[test]
fn a_session_from_release_0_3_0_is_read_whole_and_accepts_only_its_own_client() {
    let stored = include_str!("tests/worker-record-0.3.0.json").trim_end();
    let record = Record::decode(stored.as_bytes()).unwrap();
    assert_eq!(record.encode(), stored);
    let difference = |cookie: &str| {
        let request = http::Request::get("/socket.io/?EIO=4&transport=websocket&team=7");
        let request = request.header("cookie", cookie).header("authorization", "Bearer b").body(()).unwrap();
        let client = HandshakeCredentials::of(&request, &[]).with_auth(Some(r#"{"token":"t"}"#));
        record.credentials.unwrap().difference(&client.hash_for("qCX99_awNP3EIJmvnpCnUA"))
    };
    assert_eq!(["session=s", "session=other"].map(difference), [None, Some(Credential::Cookie)]);
}

#[test]
fn a_session_from_release_0_4_0_is_read_whole_and_names_a_changed_cookie() {
    let stored = include_str!("tests/worker-record-0.4.0.json").trim_end();
    let record = Record::decode(stored.as_bytes()).unwrap();
    assert_eq!(record.encode(), stored);
    // The session began with `session=s; theme=dark`.
    let request = http::Request::get("/socket.io/").header("cookie", "session=s; theme=light").body(()).unwrap();
    let client = HandshakeCredentials::of(&request, &[]);
    assert_eq!(client.changed_cookies(&record.credentials.unwrap(), "bkblWUbb6Z86YN9BYhpzkw").unwrap(), ["theme"]);
}

#[test]
fn a_session_from_release_0_5_0_keeps_its_last_change_and_its_presumed_end() {
    // The socket joined a room after its worker's report, and was recovered after that worker was killed.
    let stored = include_str!("tests/worker-record-0.5.0.json").trim_end();
    let record = Record::decode(stored.as_bytes()).unwrap();
    assert_eq!(record.encode(), stored);
    let trail = record.trail.as_ref().unwrap();
    assert_eq!(trail.changed_us(), Some(1_798_873_855_038_353));
    assert_eq!(trail.presumed_end().unwrap().source, 6_155_422_795_484_908_102);
}
