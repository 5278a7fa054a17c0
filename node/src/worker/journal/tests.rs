//! The journal's bounds, and what its excerpts state about dropped entries.

use bytes::Bytes;

use super::*;

const WORKER: u64 = 7;

fn journal() -> Journal {
    let journal = Journal::default();
    journal.retain_for(Duration::from_secs(1), 1);
    journal.link(WORKER, 0);
    journal
}

fn broadcast(journal: &Journal, position: u64, room: &str, payload: &Bytes) {
    let entry = Entry::new(&[room.into()], &[], Effect::Broadcast(payload.clone()));
    journal.append("/", Entry { source: WORKER, position, time_us: position, ..entry });
    journal.advance(WORKER, position);
}

/// The position from which a room is covered, and the number of its entries.
fn coverage(journal: &Journal, room: &str) -> (u64, usize) {
    let excerpt =
        journal.excerpt(&Query { namespace: "/".into(), rooms: vec![room.into()], ..Query::default() }).unwrap();
    (excerpt.spans[0].after, excerpt.entries.len())
}

#[test]
fn busy_rooms_fill_the_journal_without_displacing_a_quiet_one() {
    let (journal, payload) = (journal(), Bytes::from(vec![0; 100_000]));
    broadcast(&journal, 1, "quiet", &payload);
    for position in 2..5_000 {
        broadcast(&journal, position, &format!("busy-{}", position % 50), &payload);
        assert!(journal.bytes() <= BYTES_MAX);
    }
    assert_eq!(coverage(&journal, "quiet"), (0, 1));
    assert!(coverage(&journal, "busy-0").0 > 0);
}

#[test]
fn a_room_whose_log_is_gone_is_not_reported_as_quiet() {
    let (journal, payload) = (journal(), Bytes::from(vec![0; 100_000]));
    (1..=2_000).for_each(|position| broadcast(&journal, position, &position.to_string(), &payload));
    assert!(journal.bytes() <= BYTES_MAX && matches!(coverage(&journal, "1"), (1.., 0)));
    journal.expire(2_000_000);
    assert_eq!((coverage(&journal, "2000"), journal.bytes()), ((2_000, 0), 0));
}
