//! Tests of what readers see of a room that was sorted after a merge, or whose history was deleted.

use super::*;
use crate::wire::notice::Notice;

/// Three nodes with durable stores.
pub(super) fn cluster() -> World {
    let mut world = World::new(3);
    world.nodes.iter_mut().for_each(|node| node.slots.restore(Some(&BTreeMap::new())));
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        world.connect(a, b);
    }
    world.settle();
    world
}

pub(super) fn publish(world: &mut World, node: u16, room: &RoomKey, text: &str) -> Position {
    let token = world.publish(node, room, text);
    world.pass(Duration::from_millis(500));
    world.published(node, token).unwrap().unwrap()
}

/// Publishes `a`, then `b` to `e` on alternate sides of a partition, and heals it. Returns the positions of `a` and `c`.
fn diverge(world: &mut World, room: &RoomKey) -> (Position, Position) {
    let first = publish(world, 0, room, "a");
    world.isolate_first();
    world.pass(Duration::from_secs(7));
    let positions = [(0, "b"), (1, "c"), (0, "d"), (1, "e")].map(|(node, text)| publish(world, node, room, text));
    world.heal();
    (first, positions[1])
}

/// The texts of a page, and whether it reports a gap.
pub(super) fn page(
    world: &mut World,
    node: u16,
    room: &RoomKey,
    since: Option<Position>,
    reverse: bool,
) -> (String, bool) {
    let since = since.map(|position| (position.n, Some(position.lineage)));
    let history = world.history(node, room, Want::Page { limit: 10, since, reverse });
    (payloads(&history).concat(), history.gap)
}

#[test]
fn positions_before_the_merged_part_stay_valid_and_later_ones_report_a_gap() {
    let (mut world, room) = (cluster(), room_of(0, 3));
    world.nodes.iter_mut().for_each(|node| node.page_max = 1);
    world.join(1, &room, Want::Nothing);
    let (kept, moved) = diverge(&mut world, &room);
    world.nodes.iter_mut().for_each(|node| node.page_max = usize::MAX);
    for node in 0..3 {
        assert_eq!(page(&mut world, node, &room, None, false), ("abcde".into(), false));
        assert_eq!(page(&mut world, node, &room, Some(kept), false), ("bcde".into(), false));
        assert_eq!(page(&mut world, node, &room, Some(moved), false), ("bcde".into(), true));
        assert_eq!(page(&mut world, node, &room, Some(moved), true), ("a".into(), true));
    }
    assert_eq!(world.live(1, &room), ["a", "c", "e", "b", "d"]);
    assert!(matches!(world.nodes[1].members[&room].seen.last(), Some(Seen::Gap(_))));
}

#[test]
fn a_new_link_gets_the_state_of_the_store() {
    let mut world = cluster();
    world.connect(0, 1);
    let outputs = std::iter::from_fn(|| world.nodes[0].slots.poll_output());
    let sent: Vec<Bytes> =
        outputs.filter_map(|output| if let Output::Send { frame, .. } = output { Some(frame) } else { None }).collect();
    assert!(sent.contains(&Notice::Store { failed: false }.encode()));
}

#[test]
fn a_deletion_removes_earlier_messages_from_every_store_whatever_their_time() {
    let (mut world, room) = (cluster(), room_of(0, 3));
    world.join(2, &room, Want::Nothing);
    world.now_ms += 500_000;
    publish(&mut world, 0, &room, "a");
    world.now_ms -= 500_000;
    world.nodes[1].slots.handle_delete(room.clone(), RequestId { shard: 0, token: 0 }, world.now, world.now_ms);
    publish(&mut world, 1, &room, "b");
    for node in 0..3 {
        assert_eq!(page(&mut world, node, &room, None, false).0, "b");
        assert!(world.stored(node.into()).iter().all(|frame| frame.payload != "a"));
    }
    assert_eq!(world.nodes[2].members[&room].seen.len(), 2, "members receive only the messages");
}
