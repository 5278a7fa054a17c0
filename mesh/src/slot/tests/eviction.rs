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
