//! Tests that the periodic checks skip the slots in which nothing happens.

use super::*;
use crate::slot::terms::Activity;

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
        let active = node.slots.terms.active_mut().begin_tick(|_| true);
        assert!(active.len() < rooms.len() / 10, "{active:?}");
    }
    let room = room_of(0, 3);
    world.publish(0, &room, "y");
    assert_eq!(world.nodes[0].slots.terms.active_mut().get(room.slot()), Activity::Active);
}

#[test]
fn slots_that_wait_for_a_backfill_or_a_move_are_not_checked_at_every_tick_and_still_finish() {
    let mut world = World::new(3);
    world.view(&[0, 1]);
    let rooms: Vec<RoomKey> = (0..300).map(|n| RoomKey::new("/", &format!("room-{n}"))).collect();
    for room in &rooms {
        world.publish(0, room, "x");
    }
    world.pass(Limits::default().cold + Duration::from_secs(10));
    let count = |world: &mut World, activity| {
        let in_node = |node: &mut Node| {
            rooms.iter().filter(|room| node.slots.terms.active_mut().get(room.slot()) == activity).count()
        };
        world.nodes.iter_mut().map(in_node).sum::<usize>()
    };

    // The store of the third node is too busy for a backfill, so the moves to it cannot finish.
    world.nodes[2].slots.set_store_queue(1, 3);
    world.view(&[0, 1, 2]);
    world.pass(Duration::from_secs(10));
    assert!(count(&mut world, Activity::Active) < rooms.len() / 10);
    assert!(count(&mut world, Activity::Waiting) > rooms.len() / 3);

    world.nodes[2].slots.set_store_queue(0, 3);
    world.pass(Duration::from_secs(10));
    assert_eq!(count(&mut world, Activity::Waiting), 0);
    let owned = rooms.iter().filter(|room| world.nodes[2].slots.terms.as_owner(room.slot()).is_some());
    assert!(owned.count() > rooms.len() / 5);
}

#[test]
fn a_node_that_a_new_slot_does_not_concern_receives_its_term_with_the_next_heartbeat() {
    let (mut world, room) = (World::new(6), room_of(0, 6));
    world.pass(Limits::default().cold + Duration::from_secs(1));
    let knowing = |world: &World| world.nodes.iter().filter(|node| node.slots.terms.contains(room.slot())).count();
    world.publish_and_settle(0, &room, "x");
    assert_eq!(knowing(&world), 3);
    world.pass(Duration::from_millis(350));
    assert_eq!(knowing(&world), 6);
}
