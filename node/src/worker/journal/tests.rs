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
fn an_excerpt_has_all_that_it_covers_while_several_links_append() {
    let (journal, rooms) = (&journal(), &Vec::from_iter((0..20).map(|room| room.to_string())));
    let query = Query { namespace: "/".into(), rooms: rooms.clone(), ..Query::default() };
    let append = |source| {
        journal.link(source, 0);
        for (position, room) in (1..=2_000).zip(rooms.iter().cycle()) {
            let entry = Entry::new(&[room.as_str().into()], &[], Effect::Broadcast(Bytes::new()));
            journal.append("/", Entry { source, position, ..entry });
            journal.advance(source, position);
        }
    };
    std::thread::scope(|scope| {
        (1..=3).for_each(|source| _ = scope.spawn(move || append(source)));
        let mut covered = 0;
        while covered < 6_000 {
            let Excerpt { spans, entries, .. } = journal.excerpt(&query).unwrap();
            let is_covered = |it: &Entry| spans.iter().any(|span| span.source == it.source && it.position <= span.upto);
            covered = spans.iter().map(|span| span.upto).sum();
            assert_eq!(entries.iter().filter(|entry| is_covered(entry)).count() as u64, covered);
        }
    });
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

#[test]
fn a_flood_of_rooms_concerns_only_the_rooms_that_it_evicts() {
    let (journal, payload) = (journal(), Bytes::from(vec![0; 10_000]));
    journal.note_session("/", ["wanted"].into_iter(), 0);
    (1..=20).for_each(|position| broadcast(&journal, position, "wanted", &payload));
    (21..40_000).for_each(|position| broadcast(&journal, position, &position.to_string(), &payload));
    broadcast(&journal, 40_000, "21", &payload);
    let restored = Journal::default();
    let check = |journal: &Journal| {
        assert!((1..=BYTES_MAX).contains(&journal.bytes()));
        assert_eq!(["wanted", "unused", "39999"].map(|room| coverage(journal, room)), [(0, 20), (0, 0), (0, 1)]);
        assert!(matches!(coverage(journal, "21"), (21.., 1)), "a new log hides the eviction of the old one");
    };
    check(&journal);
    assert!(restored.restore(journal.take_snapshot(40_001).unwrap()));
    check(&restored);
}

#[test]
fn busy_rooms_with_sessions_leave_space_for_the_rooms_of_other_nodes() {
    let (journal, payload) = (journal(), Bytes::from(vec![0; 100_000]));
    broadcast(&journal, 1, "elsewhere", &payload);
    for position in 2..5_000_u64 {
        journal.note_session("/", [&*position.to_string()].into_iter(), 0);
        broadcast(&journal, position, &position.to_string(), &payload);
    }
    assert!(journal.bytes() <= BYTES_MAX && matches!(coverage(&journal, "2"), (2.., 0)));
    assert_eq!(coverage(&journal, "elsewhere"), (0, 1));
}

#[test]
fn an_eviction_beyond_the_bounds_counts_for_all_rooms() {
    let mut evictions = evictions::Evictions::default();
    (1..=1_030).for_each(|n| evictions.push(vec![n], [(WORKER, n)].into_iter().collect(), n));
    assert_eq!(evictions.forget(0).of(WORKER), 6);
    assert_eq!([6, 7].map(|log| evictions.of(log).next()), [None, Some((WORKER, 7))]);
}
