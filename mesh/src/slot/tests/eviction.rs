//! Tests of what a replica keeps of rooms that have expired.

use super::*;

const TTL: Duration = Duration::from_secs(5);
/// Every slot has been swept after its rooms have expired.
const SWEPT: Duration = Duration::from_secs(25);

fn neighbours(room: &RoomKey, count: usize) -> Vec<RoomKey> {
    let all = (0..).map(|number| RoomKey::new("/", &format!("order-{number}")));
    all.filter(|other| other.slot() == room.slot()).take(count).collect()
}

fn copied_rooms(world: &World, slot: u16) -> usize {
    let copies = world.nodes.iter().filter_map(|node| node.slots.terms.get(slot)?.contiguous_copy());
    copies.map(|copy| copy.rooms.len()).sum()
}

#[test]
fn a_replica_forgets_expired_rooms_and_its_takeover_is_no_gap_in_the_quiet_ones() {
    let (mut world, quiet) = (World::of(3, &Limits { history_ttl: TTL, ..Limits::default() }), room_of(0, 3));
    let mut orders = neighbours(&quiet, 41);
    let unused = orders.pop().unwrap();
    let members = [(1, &quiet), (2, &quiet), (1, &unused), (2, &unused)];
    members.iter().for_each(|(node, room)| _ = world.joined(*node, room, Want::Nothing));
    world.publish_and_settle(0, &quiet, "before");
    orders.iter().for_each(|room| _ = world.publish_and_settle(0, room, "paid"));
    assert_eq!(copied_rooms(&world, quiet.slot()), 41);
    world.pass(SWEPT);
    assert_eq!(copied_rooms(&world, quiet.slot()), 2);

    world.cut_all(0);
    world.view(&[1, 2]);
    world.pass(Duration::from_secs(3));
    world.publish_and_settle(1, &quiet, "after");
    assert_eq!(members.map(|(node, room)| world.gaps(node, room)), [0; 4]);
    assert_eq!([1, 2].map(|node| world.live(node, &quiet)), [["before", "after"]; 2]);
    let lineage = Some(world.joined(1, &orders[0], Want::Nothing).lineage);
    assert_eq!(world.joined(2, &orders[1], Want::Since { after: 1, lineage }).recovered, Some(false));
}

#[test]
fn the_replies_to_an_origin_that_has_stopped_publishing_or_departed_are_forgotten() {
    let (mut world, room) = with_room(3, 0, &[]);
    world.publish_numbers(1, &room, 0..100);
    world.settle();
    let entries =
        |world: &World| world.nodes[0].slots.slots.log(room.slot()).unwrap().origins.published(u64::MAX).len();
    world.pass(Duration::from_secs(600));
    assert_eq!(entries(&world), 101);
    world.pass(Duration::from_secs(1_300));
    assert_eq!(entries(&world), 1);

    world.publish_numbers(1, &room, 100..200);
    world.settle();
    world.cut_all(1);
    world.view(&[0, 2]);
    world.pass(Duration::from_secs(500));
    assert_eq!(entries(&world), 101, "the node may still return");
    world.pass(Duration::from_secs(130));
    assert_eq!(entries(&world), 0, "the node has departed");
}

/// A retention policy for tests. It keeps every room's messages for a day, and lets only the rooms that stand for a
/// shop's orders be evicted from memory.
#[derive(Debug)]
struct Orders;

impl Retention for Orders {
    fn keep(&self, _: &RoomKey) -> RetentionLimits {
        RetentionLimits { size: 100, ttl: Duration::from_secs(86_400), since_ms: 0 }
    }

    fn is_evictable(&self, room: &RoomKey) -> bool {
        room.room().starts_with("order-")
    }
}

/// Builds three nodes, and 42 rooms in one slot of the first node. All but the last room have a message, and all but
/// the first room are evictable.
fn with_orders() -> (World, Vec<RoomKey>) {
    let mut world = World::of(3, &Limits { retention: Some(Arc::new(Orders)), ..Limits::default() });
    let rooms = [vec![room_of(0, 3)], neighbours(&room_of(0, 3), 41)].concat();
    for room in &rooms[..41] {
        world.publish_with(0, room, "paid", 0, &format!("\u{1}worker-{}", world.tokens + 1));
        world.pass(Duration::from_millis(50));
    }
    (world, rooms)
}

fn fail_over(world: &mut World) {
    world.cut_all(0);
    world.view(&[1, 2]);
    world.pass(Duration::from_secs(3));
}

#[test]
fn eviction_for_lack_of_memory_loses_no_message_id_or_member() {
    let (mut world, rooms) = with_orders();
    let (other, watched, evicted, unused) = (&rooms[0], &rooms[1], &rooms[2], &rooms[41]);
    let members = [(1, watched), (2, watched), (1, unused), (2, unused)];
    members.iter().for_each(|(node, room)| _ = world.joined(*node, room, Want::Nothing));
    let (before, after) = world.nodes[0].slots.trim_rooms(2_000);
    assert!(before > 39 * 200 && (1..=2_000).contains(&after), "{before}, {after}");
    world.settle();
    let kept = &world.nodes[0].slots.slots.log(other.slot()).unwrap().rooms;
    assert_eq!([other, watched, evicted, &rooms[40]].map(|room| kept.contains_key(room)), [true, true, false, true]);
    assert_eq!(copied_rooms(&world, other.slot()), kept.len());

    fail_over(&mut world);
    world.publish_and_settle(1, watched, "sent");
    assert_eq!(members.map(|(node, room)| world.gaps(node, room)), [0; 4]);
    assert_eq!([1, 2].map(|node| world.live(node, watched)), [["sent"]; 2]);
    world.publish_with(1, evicted, "paid", 0, "\u{1}worker-3");
    world.pass(Duration::from_secs(5));
    assert!(rooms[2..41].iter().all(|room| world.joined(2, room, Want::Last(9)).frames.len() == 1));
    let lineage = Some(world.joined(1, other, Want::Nothing).lineage);
    assert_eq!(world.joined(2, other, Want::Since { after: 1, lineage }).recovered, Some(true));
}

#[test]
fn a_replica_with_less_memory_than_its_owner_evicts_rooms_itself_and_loses_no_message() {
    let (mut world, rooms) = with_orders();
    [1, 2].into_iter().for_each(|node| assert!(world.nodes[node].slots.trim_rooms(2_000).1 <= 2_000));
    assert!(copied_rooms(&world, rooms[0].slot()) < 10);
    fail_over(&mut world);
    assert!(rooms[..41].iter().all(|room| world.joined(2, room, Want::Last(9)).frames.len() == 1));
}
