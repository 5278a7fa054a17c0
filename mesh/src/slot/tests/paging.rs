//! Tests of `room:history` paging when one reply cannot hold the whole history.

use super::*;
use crate::{slot::log::HistoryReply, wire::request::Request};

/// A two-node cluster in which node 0 owns the room, has these `limits`, and reads at most `page_max` frames at a time.
fn world_with(limits: Limits, page_max: usize) -> (World, RoomKey) {
    let mut world = World::new(2);
    world.cut(0, 1);
    world.nodes[0] = Node { page_max, ..Node::new(0, limits, BTreeMap::new()) };
    world.view(&[0, 1]);
    world.connect(0, 1);
    world.settle();
    (world, room_of(0, 2))
}

fn little_memory() -> Limits {
    Limits { log_items: 2, ..Limits::default() }
}

/// Pages through a room's history as a client of `node`: forward from `start`, or without one backward from the
/// present. Returns the payloads in publish order, and whether any page reported a gap.
fn read_through(world: &mut World, node: u16, room: &RoomKey, start: Option<Position>) -> (Vec<String>, bool) {
    let (mut seen, mut gap, reverse) = (Vec::new(), false, start.is_none());
    let mut since = start.map(|position| (position.n, Some(position.lineage)));
    for _ in 0..100 {
        let history = world.history(node, room, Want::Page { limit: 5, since, reverse });
        assert!(!history.frames.is_empty(), "the previous page was incomplete, but this one is empty");
        seen.extend(payloads(&history));
        gap |= history.gap;
        if history.complete {
            if reverse {
                seen.reverse();
            }
            return (seen, gap);
        }
        since = history.frames.last().map(|frame| (frame.n, Some(history.lineage)));
    }
    panic!("paging does not end: {seen:?}");
}

#[test]
fn paging_forward_reaches_the_newest_message_whatever_the_reply_size() {
    let (mut world, room) = world_with(little_memory(), 3);
    let positions = world.commit_numbers(&room, 0..23);
    for node in 0..2 {
        assert_eq!(read_through(&mut world, node, &room, Some(positions[0])), (texts(1..23), false));
    }
    world.join(1, &room, Want::Nothing);
    world.settle();
    assert_eq!(read_through(&mut world, 1, &room, Some(positions[4])), (texts(5..23), false), "as a member");
}

#[test]
fn pages_lead_backwards_from_the_present_to_the_first_message() {
    for page_max in [3, usize::MAX] {
        let (mut world, room) = world_with(little_memory(), page_max);
        world.commit_numbers(&room, 0..23);
        for node in 0..2 {
            assert_eq!(read_through(&mut world, node, &room, None), (texts(0..23), false));
        }
    }
}

#[test]
fn memory_alone_pages_as_the_store_does() {
    let (mut world, room) = world_with(Limits::default(), 0);
    let positions = world.commit_numbers(&room, 0..23);
    assert_eq!(read_through(&mut world, 0, &room, Some(positions[0])), (texts(1..23), false));
    assert_eq!(read_through(&mut world, 0, &room, None).0, texts(0..23));
    let newest = world.history(1, &room, Want::Page { limit: 5, since: None, reverse: false });
    assert_eq!(payloads(&newest), texts(18..23), "for another node");
}

#[test]
fn a_page_skips_expired_messages() {
    let (mut world, room) = world_with(Limits { history_ttl: Duration::from_secs(60), ..little_memory() }, 3);
    let positions = world.commit_numbers(&room, 0..20);
    world.pass(Duration::from_secs(70));
    world.commit_numbers(&room, 20..27);
    for node in 0..2 {
        assert_eq!(read_through(&mut world, node, &room, Some(positions[0])), (texts(20..27), true));
        assert_eq!(read_through(&mut world, node, &room, None), (texts(20..27), false));
    }
}

#[test]
fn pages_respect_the_history_size_in_memory_and_in_the_store() {
    for limits in [Limits::default(), little_memory()] {
        let (mut world, room) = world_with(Limits { history_size: 7, ..limits }, 3);
        let positions = world.commit_numbers(&room, 0..20);
        for node in 0..2 {
            assert_eq!(read_through(&mut world, node, &room, Some(positions[0])), (texts(13..20), true));
            assert_eq!(read_through(&mut world, node, &room, None).0.len(), 7);
        }
    }
}

#[test]
fn a_position_of_another_epoch_is_a_gap_and_bounds_nothing() {
    let (mut world, room) = world_with(little_memory(), usize::MAX);
    let positions = world.commit_numbers(&room, 0..4);
    let since = Some((positions[2].n, Some(positions[2].lineage + 1)));
    for reverse in [false, true] {
        let mut history = world.history(1, &room, Want::Page { limit: 10, since, reverse });
        if reverse {
            history.frames.reverse();
        }
        assert_eq!((payloads(&history), history.gap, history.complete), (texts(0..4), true, true));
    }
}

#[test]
fn the_cursor_of_a_reply_is_not_ahead_of_its_items() {
    let (mut world, room) = world_with(little_memory(), usize::MAX);
    world.commit_numbers(&room, 0..4);
    let (after, upto, of, count) = (0, u64::MAX, 0, 10);
    let request =
        Request::History { room: room.as_bytes(), after, upto, of, count, newest: true, size: 10, oldest_ms: 0 };
    world.nodes[0].slots.handle_history_request(7, &request.encode());
    let Some(Output::Read { read, upto, .. }) = world.nodes[0].slots.poll_output() else {
        panic!("no store read was requested")
    };
    // Another message is published while the store is reading.
    let found = Found { frames: world.nodes[0].store.iter().filter(|f| f.n <= upto).cloned().collect(), more: false };
    world.commit_numbers(&room, 4..5);
    world.nodes[0].slots.handle_read(read, Some(found), world.now_ms);
    let Some(Output::Respond { request: 7, body }) = world.nodes[0].slots.poll_output() else { panic!("no answer") };
    let Ok(HistoryReply::Found(room_state, found)) = HistoryReply::decode(body) else { panic!("no history") };
    assert_eq!(found.frames.last().map(|frame| frame.n), Some(room_state.head));
    assert_eq!(room_state.last, room_state.head);
}

/// Retention by room name. Rooms that start with "short" retain three frames for a minute, those with "none" nothing,
/// and all others the default. Rooms that start with "session" expose only three frames for a minute.
#[derive(Debug)]
struct ByName;

impl Retention for ByName {
    fn keep(&self, room: &RoomKey) -> RetentionLimits {
        let (size, seconds) = match room.room() {
            name if name.starts_with("short") => (3, 60),
            name if name.starts_with("none") => (0, 600),
            _ => (1_000, 600),
        };
        RetentionLimits { size, ttl: Duration::from_secs(seconds), since_ms: 0 }
    }

    fn show(&self, room: &RoomKey) -> RetentionLimits {
        let little = RetentionLimits { size: 3, ttl: Duration::from_secs(60), since_ms: 0 };
        if room.room().starts_with("session") { little } else { self.keep(room) }
    }
}

#[test]
fn rooms_may_keep_more_or_less_than_others() {
    let limits = Limits { retention: Some(Arc::new(ByName)), ..little_memory() };
    let mut world = World::new(1);
    world.nodes[0] = Node::new(0, limits, BTreeMap::new());
    world.view(&[0]);
    let rooms = ["short", "none", "long"].map(|name| RoomKey::new("/", name));
    for room in &rooms {
        for n in 0..10 {
            world.publish(0, room, &n.to_string());
        }
    }
    world.settle();
    let page = Want::Page { limit: 100, since: None, reverse: false };
    let readable = |world: &mut World| rooms.each_ref().map(|room| world.history(0, room, page).frames.len());
    assert_eq!(readable(&mut world), [3, 0, 10]);
    assert!(
        world.nodes[0].store.iter().all(|frame| frame.room != rooms[1]),
        "a room without history was written to the store"
    );
    world.pass(Duration::from_secs(70));
    assert_eq!(readable(&mut world), [0, 0, 10], "after a minute");
}

#[test]
fn only_session_recovery_reads_beyond_the_visible_history() {
    let limits = Limits { retention: Some(Arc::new(ByName)), ..Limits::default() };
    for limits in [limits.clone(), Limits { log_items: 2, ..limits }] {
        let mut world = World::new(2);
        world.cut(0, 1);
        world.nodes[0] = Node::new(0, limits.clone(), BTreeMap::new());
        world.nodes[1] = Node::new(1, limits, BTreeMap::new());
        world.view(&[0, 1]);
        world.connect(0, 1);
        world.settle();
        let table = Table::build(&[0, 1].map(NodeId));
        let mut rooms = (0..).map(|n| RoomKey::new("/", &format!("session {n}")));
        let room = rooms.find(|room| table.owner(room.slot()) == Some(NodeId(0))).unwrap();
        let positions = world.commit_numbers(&room, 0..10);
        let Position { lineage: epoch, n: after } = positions[1];
        for node in 0..2 {
            let mut join = |want| {
                let history = world.joined(node, &room, want);
                (payloads(&history), history.recovered)
            };
            assert_eq!(join(Want::Last(100)), (texts(7..10), None));
            assert_eq!(join(Want::Since { after, lineage: Some(epoch) }), (texts(7..10), Some(false)));
            assert_eq!(join(Want::Missed { after, lineage: epoch }), (texts(2..10), Some(true)));
            assert_eq!(read_through(&mut world, node, &room, Some(positions[1])), (texts(7..10), true));
        }
        world.pass(Duration::from_secs(70));
        let page = Want::Page { limit: 100, since: Some((after, Some(epoch))), reverse: false };
        for node in 0..2 {
            let history = world.history(node, &room, page);
            assert_eq!((history.frames.len(), history.complete, history.gap), (0, true, true), "after a minute");
        }
    }
}

#[test]
fn an_acked_message_is_readable_on_every_node_that_reaches_the_owner() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    let [_, replica, witness] =
        Table::build(&[0, 1, 2].map(NodeId)).replica_set(room.slot()).map(|node| node.unwrap().0);
    world.join(witness, &room, Want::Nothing);
    world.settle();
    world.commit_numbers(&room, 0..2);
    let token = world.publish(0, &room, "2");
    world.perform(0);
    world.carry((0, replica));
    world.perform(replica);
    world.carry((replica, 0));
    world.perform(0);
    assert!(
        matches!(world.published(0, token), Some(Ok(_))),
        "the publish must be acked while it is still in flight to the third node"
    );
    // The witness's memory holds enough frames for the page, but not the newest frame.
    let page = Want::Page { limit: 2, since: None, reverse: false };
    assert_eq!(payloads(&world.history(witness, &room, page)), texts(1..3));
}
