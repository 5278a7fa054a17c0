//! Tests of edits and restores that race with other changes.

use super::{
    sorting::{cluster, page, publish},
    *,
};

fn request(world: &mut World) -> RequestId {
    RequestId { shard: 0, token: world.token() }
}

fn scan(world: &mut World, node: u16, room: &RoomKey, scan: Scan) -> History {
    let (request, node) = (request(world), usize::from(node));
    world.nodes[node].slots.handle_scan(room.slot(), scan, request);
    world.settle();
    let Some(Answer::History(Ok(page))) = world.nodes[node].answers.remove(&request.token) else { panic!("no page") };
    page
}

/// Edits the message that was read, and returns whether the owner accepted that.
fn submit(world: &mut World, node: u16, read: &History, text: Option<&'static str>) -> bool {
    let (request, at) = (request(world), Position { lineage: read.lineage, n: read.head });
    let slots = &mut world.nodes[usize::from(node)].slots;
    slots.handle_edit(&read.frames[0], at, text.map(Bytes::from), request, world.now, world.now_ms);
    world.pass(Duration::from_millis(100));
    world.published(node, request.token).unwrap().is_ok()
}

fn edit(world: &mut World, node: u16, room: &RoomKey, at: Position, text: Option<&'static str>) {
    let read = scan(world, node, room, Scan::message(at.n));
    assert!(submit(world, node, &read, text));
}

#[test]
fn an_edit_is_refused_if_its_message_was_edited_or_deleted_after_it_was_read() {
    let (mut world, room) = (cluster(), room_of(0, 3));
    let positions = ["a", "b", "c"].map(|text| publish(&mut world, 0, &room, text));
    let [a, b, c] = positions.map(|at| scan(&mut world, 1, &room, Scan::message(at.n)));
    assert!(submit(&mut world, 1, &a, None) && submit(&mut world, 1, &b, Some("B")));
    assert!(!submit(&mut world, 1, &a, Some("A")));
    assert_eq!(page(&mut world, 2, &room, None, false).0, "Bc");
    world.nodes[0].slots.handle_delete(room.clone(), RequestId { shard: 0, token: 0 }, world.now, world.now_ms);
    assert!(!submit(&mut world, 1, &c, Some("C")));
}

#[test]
fn a_merge_keeps_the_edits_of_both_sides_and_restarts_a_running_scan() {
    let (mut world, room) = (cluster(), room_of(0, 3));
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|text| publish(&mut world, 0, &room, text));
    world.isolate_first();
    world.pass(Duration::from_secs(7));
    publish(&mut world, 0, &room, "e");
    for (node, at, text) in [
        (0, a, None),
        (1, a, Some("x")),
        (1, b, Some("x")),
        (0, b, Some("B")),
        (0, c, Some("x")),
        (1, c, Some("C")),
        (1, d, None),
    ] {
        edit(&mut world, node, &room, at, text);
    }
    world.heal();
    assert_eq!(page(&mut world, 2, &room, None, false).0, "BCe");
    assert!((0..3).flat_map(|node| world.stored(node)).all(|frame| !matches!(&frame.payload[..], b"a" | b"d" | b"x")));
    assert!(scan(&mut world, 1, &room, Scan::page(a.n, Some(d), true)).gap);
}

#[test]
fn a_subscriber_that_missed_an_edit_does_not_serve_its_cached_message() {
    let (mut world, room) = (cluster(), room_of(0, 3));
    let a = publish(&mut world, 0, &room, "a");
    let witness = if world.stored(1).is_empty() { 1 } else { 2 };
    world.join(witness, &room, Want::Nothing);
    world.settle();
    let b = publish(&mut world, 0, &room, "b");
    world.cut(0, witness);
    edit(&mut world, 0, &room, b, Some("B"));
    world.connect(0, witness);
    world.join(witness, &room, Want::Since { after: a.n, lineage: Some(a.lineage) });
    world.settle();
    assert_eq!(world.nodes[usize::from(witness)].members[&room].joined_at.as_ref().unwrap().1, ["B"]);
}

#[test]
fn a_restore_yields_to_a_busy_store_without_a_hole_in_its_batch() {
    let (mut source, mut target, room) = (cluster(), cluster(), room_of(0, 3));
    for text in ["a", "b"] {
        publish(&mut source, 0, &room, text);
    }
    for (queued, expected) in [(30, ""), (0, "ab")] {
        target.nodes[0].slots.set_store_queue(queued, 100);
        let batch = source.stored(0).iter().map(|frame| (Frame::clone(frame), request(&mut target))).collect();
        target.nodes[1].slots.handle_restore(batch, target.now, target.now_ms);
        target.pass(Duration::from_millis(500));
        assert_eq!(page(&mut target, 2, &room, None, false).0, expected);
    }
}
