//! Tests of backpressure: busy rooms behind slow network links.

use super::*;
use crate::LANE_SOFT_BYTES;

/// The number of 4 KiB messages in a flood, which is more than a lane holds.
const FLOOD: usize = 800;

/// The witness of every room.
const FAR: u16 = 2;

/// Three nodes, and rooms that share one lane. The first node owns their slots, and their members are on the witness.
struct Scene {
    world: World,
    rooms: Vec<RoomKey>,
}

impl Scene {
    fn of(rooms: usize) -> Scene {
        let mut world = World::new(3);
        let table = world.nodes[0].slots.cx.liveness.table().cloned().unwrap();
        let fits = |room: &RoomKey| {
            let [owner, _, third] = table.replica_set(room.slot());
            (owner, third, lane_of(room.slot())) == (Some(NodeId(0)), Some(NodeId(FAR)), 0)
        };
        let rooms: Vec<RoomKey> = (0..).map(|n| RoomKey::new("/", &format!("r{n}"))).filter(fits).take(rooms).collect();
        for room in &rooms {
            world.join(FAR, room, Want::Nothing);
            world.publish(0, room, "first");
        }
        world.pass(Duration::from_secs(1));
        Scene { world, rooms }
    }

    fn flood(&mut self, from: u16, room: usize) -> Vec<u64> {
        (0..FLOOD).map(|n| self.world.publish(from, &self.rooms[room], &format!("{n:4096}"))).collect()
    }

    /// Simulates one millisecond in which the `slow` link transfers `frames` frames and the other links transfer all.
    /// Returns the bytes that were queued on the slow link.
    fn step(&mut self, slow: (u16, u16), frames: usize) -> usize {
        let world = &mut self.world;
        world.now += Duration::from_millis(1);
        world.now_ms += 1;
        let wires: Vec<(u16, u16)> = world.wires.keys().copied().filter(|wire| *wire != slow).collect();
        for node in 0..3 {
            world.nodes[usize::from(node)].slots.handle_timeout(world.now, world.now_ms);
            world.perform(node);
        }
        wires.into_iter().for_each(|wire| while world.carry(wire) {});
        let waited = world.wires[&slow].iter().map(Bytes::len).sum();
        (0..frames).for_each(|_| _ = world.carry(slow));
        waited
    }

    fn got(&self, room: usize) -> usize {
        self.world.live(FAR, &self.rooms[room]).len()
    }
}

#[test]
fn a_hot_room_goes_no_faster_than_the_link_to_its_members_and_a_quiet_one_passes_it() {
    let mut scene = Scene::of(2);
    let (slow, before) = ((0, FAR), scene.got(0));
    let tokens = scene.flood(0, 0);
    let mut most = (0..100).map(|_| scene.step(slow, 1)).max().unwrap();
    assert_eq!(scene.world.nodes[0].slots.waiting_for_lanes(), 1);
    let quiet = scene.world.publish(0, &scene.rooms[1], "quiet");
    (0..5).for_each(|_| _ = scene.step(slow, 0));
    assert!(matches!(scene.world.published(0, quiet), Some(Ok(_))), "the quiet room waited behind the hot room");
    most = (0..FLOOD + 100).map(|_| scene.step(slow, 1)).fold(most, usize::max);
    assert!(most < LANE_SOFT_BYTES / 4, "{most} bytes waited in the lane");
    assert_eq!((scene.got(0) - before, scene.world.nodes[0].slots.waiting_for_lanes()), (FLOOD, 0));
    assert!(tokens.iter().all(|token| matches!(scene.world.published(0, *token), Some(Ok(_)))));
    scene.world.check();
}

#[test]
fn hot_rooms_of_one_lane_take_turns() {
    let mut scene = Scene::of(2);
    scene.flood(0, 0);
    scene.flood(0, 1);
    (0..600).for_each(|_| _ = scene.step((0, FAR), 1));
    let got = [scene.got(0), scene.got(1)];
    assert!(got.iter().all(|got| *got > 200), "{got:?}");
}

#[test]
fn a_stalled_subscriber_delays_a_hot_room_for_one_second() {
    let mut scene = Scene::of(1);
    let last = *scene.flood(0, 0).last().unwrap();
    let took = (0..2_000).find(|_| {
        scene.step((0, FAR), 0);
        scene.world.published(0, last).is_some()
    });
    assert!(took.is_some_and(|ms| (1_000..1_100).contains(&ms)), "{took:?}");
}

#[test]
fn a_flood_of_publishes_waits_at_its_origin_and_arrives_in_order() {
    let mut scene = Scene::of(1);
    let tokens = scene.flood(FAR, 0);
    let most = (0..FLOOD).map(|_| scene.step((FAR, 0), 2)).max().unwrap();
    assert!(most < LANE_SOFT_BYTES / 4, "{most} bytes waited in the lane");
    let offsets = tokens.iter().map(|token| scene.world.published(FAR, *token).unwrap().unwrap().n);
    assert!(offsets.collect::<Vec<_>>().is_sorted());
    scene.world.check();
}

#[test]
fn a_slow_subscriber_delays_a_hot_room_for_three_seconds() {
    let mut scene = Scene::of(1);
    let last = *scene.flood(0, 0).last().unwrap();
    let took = (0..4_000).find(|ms| {
        scene.step((0, FAR), usize::from(ms % 20 == 0));
        scene.world.published(0, last).is_some()
    });
    assert!(took.is_some_and(|ms| (2_990..3_100).contains(&ms)), "{took:?}");
}

#[test]
fn a_large_message_crosses_each_link_once_although_its_replies_are_late() {
    const BYTES: usize = 4 << 20;
    let mut scene = Scene::of(1);
    // The replica's silence counts from this reply. From its last heartbeat, it could last long enough for a new term.
    scene.world.publish_and_settle(FAR, &scene.rooms[0], "small");
    let token = scene.world.publish(FAR, &scene.rooms[0], &"x".repeat(BYTES));
    (0..600).for_each(|_| _ = scene.step((1, 0), 0));
    (0..1_400).for_each(|_| _ = scene.step((0, FAR), 0));
    scene.world.settle();
    assert!(matches!(scene.world.published(FAR, token), Some(Ok(_))));
    let copies: Vec<usize> = scene.world.nodes.iter().map(|node| node.received_bytes / BYTES).collect();
    assert_eq!(copies, [1, 1, 1]);
}

#[test]
fn a_room_that_never_pauses_is_handed_over_all_the_same() {
    let mut scene = Scene::of(1);
    let (room, before) = (scene.rooms[0].clone(), scene.got(0));
    let mut tokens: Vec<u64> = (0..200).map(|n| scene.world.publish(0, &room, &format!("{n:4096}"))).collect();
    scene.world.drain(0, &[0, 1, 2]);
    let took = (0..3_000).find(|n| {
        tokens.push(scene.world.publish(0, &room, &format!("{n:4096}")));
        scene.step((0, FAR), 1);
        scene.world.nodes[0].slots.census().owned == 0
    });
    assert!(took.is_some_and(|ms| ms > 900), "{took:?}");
    scene.world.pass(Duration::from_secs(2));
    assert!(tokens.iter().all(|token| matches!(scene.world.published(0, *token), Some(Ok(_)))));
    assert_eq!(scene.got(0) - before, tokens.len());
    scene.world.check();
}

#[test]
fn a_deposed_owner_reports_a_timeout_for_publishes_that_may_have_committed() {
    let mut scene = Scene::of(1);
    let tokens = scene.world.publish_numbers(0, &scene.rooms[0], 0..1_200);
    // The replica receives all frames, and its ack is lost with the links.
    scene.world.flush(0, 1);
    scene.world.cut_all(0);
    scene.world.pass(Duration::from_secs(2));
    scene.world.connect_all(0);
    scene.world.pass(Duration::from_secs(2));
    let answers: Vec<_> = tokens.iter().filter_map(|token| scene.world.published(0, *token)).collect();
    let refusals: Vec<Refusal> = answers.iter().filter_map(|answer| answer.err()).collect();
    assert_eq!(answers.len(), tokens.len());
    assert!(!refusals.is_empty() && refusals.iter().all(|why| *why == Refusal::Timeout), "{refusals:?}");
}
