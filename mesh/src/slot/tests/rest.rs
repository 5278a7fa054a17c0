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

/// Builds a cluster of three with a room that node 0 owns and that has been idle for 10 s. Also returns the room and
/// the index of its replica.
fn at_rest() -> (World, RoomKey, usize) {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.publish_and_settle(0, &room, "x");
    world.pass(Duration::from_secs(10));
    let replica = world.nodes[0].slots.terms.term(room.slot()).unwrap().triple.replica.unwrap().node;
    (world, room, usize::from(replica.0))
}

/// Lets time pass, and returns how often the timers of a node were due.
fn timeouts(world: &mut World, node: usize, seconds: u64) -> usize {
    let step = Duration::from_millis(50);
    let is_due = |_: &u64| {
        let is_due = world.nodes[node].slots.poll_timeout().is_some_and(|at| at <= world.now + step);
        world.pass(step);
        is_due
    };
    (0..20 * seconds).filter(is_due).count()
}

#[test]
fn an_idle_shard_ticks_only_for_its_heartbeats() {
    let (mut world, _, replica) = at_rest();
    let count = timeouts(&mut world, replica, 10);
    assert!((40..=55).contains(&count), "{count}");
    assert!(!world.nodes[replica].slots.wakes_other_shards());
}

#[test]
fn an_idle_shard_wakes_the_others_before_a_silent_owner_times_out_and_replaces_it_in_time() {
    let (mut world, room, replica) = at_rest();
    world.stalled.extend([(0, 1), (0, 2), (1, 0), (2, 0)]);
    world.pass(Duration::from_millis(650));
    assert!(world.nodes[replica].slots.wakes_other_shards());
    world.pass(Duration::from_millis(500));
    assert!(world.nodes[replica].slots.terms.as_owner(room.slot()).is_some());
}

#[test]
fn a_shard_without_heartbeats_skips_ticks_until_its_sweep_and_does_not_count_that_as_a_pause() {
    let (mut world, _, replica) = at_rest();
    let (start, start_ms, slots) = (world.now, world.now_ms, &mut world.nodes[replica].slots);
    slots.cx.config.shard = 2;
    let mut times = Vec::new();
    while let Some(now) = slots.poll_timeout().filter(|at| *at < start + Duration::from_secs(10)) {
        slots.update_traffic(|_| Some(now));
        slots.handle_timeout(now, start_ms + u64::try_from((now - start).as_millis()).unwrap());
        assert!(!slots.cx.liveness.has_just_resumed(now));
        times.push(now);
    }
    assert!(times.len() <= 20 && slots.skipped_tick().is_some(), "{}", times.len());

    let after_pause = start + Duration::from_secs(14);
    slots.update_traffic(|_| Some(after_pause));
    slots.handle_timeout(after_pause, start_ms + 14_000);
    assert!(slots.cx.liveness.has_just_resumed(after_pause) && slots.cx.timers.follows_long_pause(after_pause));
}
