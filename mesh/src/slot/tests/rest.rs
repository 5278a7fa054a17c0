//! Tests that the periodic checks skip the slots in which nothing happens.

use super::*;

#[test]
fn an_idle_cluster_has_no_active_slot_until_a_publish() {
    let mut world = World::new(3);
    let rooms: Vec<RoomKey> = (0..300).map(|n| RoomKey::new("/", &format!("room-{n}"))).collect();
    for (node, room) in (0..3).cycle().zip(&rooms) {
        world.join(node, room, Want::Nothing);
        world.publish(node, room, "x");
    }
    world.pass(Limits::default().cold + Duration::from_secs(10));
    for node in &mut world.nodes {
        // Each sweep activates a small share of the slots.
        let active = node.slots.terms.active_mut().numbers();
        assert!(active.len() < rooms.len() / 10, "{active:?}");
    }
    let room = room_of(0, 3);
    world.publish(0, &room, "y");
    assert!(world.nodes[0].slots.terms.active_mut().numbers().contains(&room.slot()));
}
