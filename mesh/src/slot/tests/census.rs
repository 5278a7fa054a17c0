//! Tests of the slot metrics that operators see.

use super::*;

#[test]
fn the_publish_time_of_the_oldest_unreplicated_frame_is_reported() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.join(1, &room, Want::Nothing);
    world.publish(0, &room, "before");
    world.pass(Duration::from_secs(1));
    assert_eq!(world.nodes[0].slots.waits_since(), None);
    world.publish(0, &room, "x");
    world.perform(0);
    assert_eq!(world.nodes[0].slots.waits_since(), Some(world.now_ms));
    world.settle();
    assert_eq!(world.nodes[0].slots.waits_since(), None);
}

#[test]
fn an_occupied_namespace_is_counted_once_in_the_cluster() {
    // Every slot is swept within this time.
    const SWEPT: Duration = Duration::from_secs(17);
    let mut world = World::new(3);
    let count = |world: &World| world.nodes.iter().map(|node| node.slots.namespaces()).sum::<usize>();
    for (node, namespace) in [(0, "/"), (1, "/"), (2, "/chat")] {
        world.join(node, &RoomKey::new(namespace, ""), Want::Nothing);
        world.join(node, &RoomKey::new(namespace, "lobby"), Want::Nothing);
    }
    world.pass(SWEPT);
    assert_eq!(count(&world), 2);
    world.leave(2, &RoomKey::new("/chat", ""));
    world.pass(Limits::default().linger * 2 + SWEPT);
    assert_eq!(count(&world), 1);
}
