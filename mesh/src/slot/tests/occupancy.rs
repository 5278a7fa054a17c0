//! Tests of the room occupancy changes that an owner reports.

use super::*;

/// The changes that the nodes reported since the last call, as "+room" and "-room".
fn reported(world: &mut World) -> Vec<String> {
    let changes = world.nodes.iter_mut().flat_map(|node| node.slots.take_occupancy_changes());
    changes
        .map(|change| match change {
            OccupancyChange::Occupied(room) => format!("+{}", room.room()),
            OccupancyChange::Vacated(room) => format!("-{}", room.room()),
        })
        .collect()
}

fn leave(world: &mut World, node: u16, room: &RoomKey) {
    world.leave(node, room);
    world.settle();
}

#[test]
fn the_owner_reports_the_first_join_and_the_last_leave_once() {
    let (mut world, room) = (World::new(3), room_of(1, 3));
    world.nodes.iter_mut().for_each(|node| node.slots.track_occupancy());
    let name = room.room();
    for node in [0, 2, 1] {
        world.join(node, &room, Want::Nothing);
        world.settle();
    }
    assert_eq!(reported(&mut world), [format!("+{name}")]);
    leave(&mut world, 1, &room);
    leave(&mut world, 0, &room);
    world.pass(Limits::default().linger * 2);
    assert!(reported(&mut world).is_empty());
    leave(&mut world, 2, &room);
    world.pass(Limits::default().linger * 2);
    assert_eq!(reported(&mut world), [format!("-{name}")]);
}
