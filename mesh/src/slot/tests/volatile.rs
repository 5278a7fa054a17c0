//! Tests of volatile messages: routing through the owner, direct routing with a lease, and at-most-once delivery.

use super::*;

fn volatile(world: &mut World, node: u16, room: &RoomKey, text: &str) {
    let token = world.publish_with(node, room, text, FLAG_VOLATILE, "");
    world.settle();
    assert!(matches!(world.published(node, token), Some(Ok(Position { n: 0, .. }))), "{text} got no immediate reply");
}

/// The number of room frames that a node has received.
fn frames(world: &World, node: u16) -> usize {
    world.nodes[usize::from(node)].received_frames
}

/// A cluster with a member on every node. Node 1 owns the room's slot.
fn populated(nodes: u16) -> (World, RoomKey) {
    let (mut world, room) = (World::new(nodes), room_of(1, nodes));
    for node in 0..nodes {
        world.join(node, &room, Want::Nothing);
        world.settle();
    }
    assert_eq!(world.owner(&room), 1);
    (world, room)
}

#[test]
fn the_first_message_goes_through_the_owner_and_later_ones_go_directly() {
    let (mut world, room) = with_room(3, 1, &[2]);
    let before = frames(&world, 1);
    for text in ["a", "b", "c"] {
        volatile(&mut world, 0, &room, text);
    }
    assert_eq!(world.live(2, &room), ["a", "b", "c"]);
    assert_eq!(frames(&world, 1) - before, 1, "an owner without members forwards only the first message");
}

#[test]
fn local_members_receive_a_volatile_message_without_a_round_trip() {
    let (mut world, room) = populated(3);
    let before = frames(&world, 0);
    for text in ["by the owner", "straight"] {
        let token = world.publish_with(0, &room, text, FLAG_VOLATILE, "");
        world.perform(0);
        assert_eq!(world.live(0, &room).last().map(String::as_str), Some(text));
        assert!(world.published(0, token).is_some());
        world.settle();
    }
    for node in 0..3 {
        assert_eq!(world.live(node, &room), ["by the owner", "straight"], "node {node}");
    }
    assert_eq!(frames(&world, 0), before, "the owner sent a message back to its origin");
}

#[test]
fn with_a_lease_the_owner_is_not_needed_and_without_one_it_is() {
    let (mut world, room) = populated(4);
    volatile(&mut world, 0, &room, "a");
    // The owner is isolated, and no failover has happened yet.
    for node in [0, 2, 3] {
        world.cut(node, 1);
    }
    volatile(&mut world, 0, &room, "b");
    for node in [2, 3] {
        assert_eq!(world.live(node, &room), ["a", "b"], "node {node}");
    }
    assert_eq!(world.live(1, &room), ["a"]);
    world.pass(Duration::from_secs(5));
    volatile(&mut world, 0, &room, "c");
    for node in [2, 3] {
        assert_eq!(world.live(node, &room), ["a", "b", "c"], "node {node}: the slot has a new owner by now");
    }
}

#[test]
fn a_message_without_a_link_is_dropped_and_counted() {
    let (mut world, room) = with_room(2, 1, &[0, 1]);
    volatile(&mut world, 0, &room, "a");
    world.cut(0, 1);
    volatile(&mut world, 0, &room, "nobody is there");
    assert!(world.nodes[0].slots.take_unreached() > 0, "dropped messages are counted");
    world.connect(0, 1);
    world.settle();
    volatile(&mut world, 0, &room, "b");
    assert_eq!(
        world.live(1, &room),
        ["a", "b"],
        "a dropped message is not resent, and a new link works before the old lease expires"
    );
}

#[test]
fn lease_holders_are_updated_when_subscribers_change() {
    let (mut world, room) = with_room(4, 1, &[2]);
    volatile(&mut world, 0, &room, "a");
    world.join(3, &room, Want::Nothing);
    world.join(1, &room, Want::Nothing);
    world.settle();
    volatile(&mut world, 0, &room, "b");
    for node in [1, 3] {
        assert_eq!(world.live(node, &room), ["b"], "node {node}");
    }
    for node in [1, 2, 3] {
        world.leave(node, &room);
    }
    world.pass(Duration::from_secs(16));
    volatile(&mut world, 0, &room, "nobody");
    let before: Vec<usize> = (1..4).map(|node| frames(&world, node)).collect();
    volatile(&mut world, 0, &room, "nobody");
    let after: Vec<usize> = (1..4).map(|node| frames(&world, node)).collect();
    assert_eq!(
        after,
        [before[0] + 1, before[1], before[2]],
        "without subscribers, only the owner receives the message"
    );
}

#[test]
fn a_lease_that_is_used_is_renewed_without_the_owner_carrying_anything() {
    let (mut world, room) = with_room(3, 1, &[2]);
    volatile(&mut world, 0, &room, "0");
    let before = frames(&world, 1);
    for second in 1..60 {
        world.pass(Duration::from_secs(1));
        volatile(&mut world, 0, &room, &second.to_string());
    }
    assert_eq!(frames(&world, 1), before);
    assert_eq!(world.live(2, &room).len(), 60);
    world.pass(Duration::from_secs(11));
    volatile(&mut world, 0, &room, "60");
    assert_eq!(frames(&world, 1), before + 1, "an unused lease expires");
}

#[test]
fn nothing_volatile_waits_for_a_copy_or_moves_an_offset() {
    let (mut world, room) = populated(3);
    let first = world.publish_and_settle(0, &room, "1");
    // The next message is not replicated yet when the volatile one is published.
    let silent = (0..3).find(|node| *node != 1 && !matches!(world.live(*node, &room).len(), 0)).unwrap();
    let second = world.publish(1, &room, "2");
    world.perform(1);
    let token = world.publish_with(1, &room, "now", FLAG_VOLATILE, "");
    world.perform(1);
    assert_eq!(world.live(1, &room), ["1", "now"], "the volatile message waited for replication to node {silent}");
    assert!(world.published(1, token).is_some());
    world.settle();
    let (first, second) = (world.published(0, first).unwrap().unwrap(), world.published(1, second).unwrap().unwrap());
    assert_eq!((second.lineage, second.n), (first.lineage, first.n + 1));
    world.check();
    let history = world.history(0, &room, Want::Page { limit: 10, since: None, reverse: false });
    assert_eq!(history.frames.len(), 2);
    assert!((0..3).all(|node| world.stored(node).iter().all(|frame| !frame.is_volatile())));
}

#[test]
fn a_full_lane_drops_a_volatile_message_without_a_resync() {
    let (mut world, room) = populated(3);
    volatile(&mut world, 0, &room, "a");
    world.nodes[2].refuses = 1;
    volatile(&mut world, 0, &room, "lost");
    volatile(&mut world, 0, &room, "b");
    assert_eq!(world.live(2, &room), ["a", "b"]);
    assert_eq!(world.live(1, &room), ["a", "lost", "b"]);
    assert!(world.nodes[0].slots.cx.pace.take_overflows().is_empty());
    world.pass(Duration::from_secs(3));
    assert_eq!(world.live(2, &room), ["a", "b"]);
}

#[test]
fn a_lease_does_not_start_while_a_message_is_in_flight_to_the_owner() {
    let (mut world, room) = populated(3);
    let publish = |world: &mut World, text| {
        world.publish_with(0, &room, text, FLAG_VOLATILE, "");
        world.perform(0);
    };
    publish(&mut world, "a");
    publish(&mut world, "b");
    // The owner receives the first message, and its lease reaches the origin before the second message reaches the
    // owner.
    world.carry((0, 1));
    world.flush(1, 0);
    publish(&mut world, "c");
    assert!(world.wires[&(0, 2)].is_empty(), "the third message overtakes the second");
    world.settle();
    assert_eq!(world.live(2, &room), ["a", "b", "c"]);
}

#[test]
fn leases_are_bounded_and_rooms_without_one_go_by_the_owner() {
    let (mut world, room) = (World::new(3), room_of(1, 3));
    let alike = (0..).map(|name: u32| RoomKey::new("/", &format!("alike-{name}")));
    let rooms: Vec<RoomKey> = alike.filter(|other| other.slot() == room.slot()).take(300).collect();
    for room in &rooms {
        world.join(2, room, Want::Nothing);
    }
    world.settle();
    for _ in 0..2 {
        rooms.iter().for_each(|room| volatile(&mut world, 0, room, "x"));
    }
    assert!(rooms.iter().all(|room| world.live(2, room) == ["x", "x"]));
    let leases = |world: &World| match world.nodes[0].slots.slots.get(room.slot()) {
        Some(Slot::Subscriber(subscriber)) => subscriber.leases().len(),
        Some(Slot::Owner(_)) | None => panic!("not a subscriber"),
    };
    assert_eq!(leases(&world), 256);
    world.pass(Duration::from_secs(40));
    assert_eq!(leases(&world), 0, "expired leases were not removed");
    let Some(Slot::Owner(slot_log)) = world.nodes[1].slots.slots.get(room.slot()) else { panic!("not the owner") };
    assert!(slot_log.leases.is_empty(), "the owner did not remove expired lease holders");
}

#[test]
fn a_non_owner_drops_a_message_meant_for_the_owner() {
    let (mut world, room) = populated(3);
    let frame = Frame {
        slot: room.slot(),
        room: room.clone(),
        lineage: 0,
        term: 0,
        n: 0,
        prev: 0,
        origin: crate::wire::message::Origin { node: NodeId(0), generation: 1, shard: 0, oseq: 9 },
        time_ms: 0,
        flags: FLAG_VOLATILE,
        id: "".into(),
        from: "".into(),
        except: Vec::new(),
        payload: Bytes::from_static(b"x"),
    };
    world.nodes[2].slots.handle_frame(NodeId(0), &frame.encode(), world.now, world.now_ms).unwrap();
    world.settle();
    assert_eq!(world.nodes[2].slots.take_unreached(), 1);
    assert!((0..3).all(|node| world.live(node, &room).is_empty()));
}
