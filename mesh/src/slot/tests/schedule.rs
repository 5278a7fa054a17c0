//! Property tests on three nodes: joins, leaves, publishes, full lanes and link failures in random order.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Join(u16, Want),
    Leave(u16),
    Publish(u16),
    Volatile(u16),
    Cut(u16),
    Reconnect(u16),
    Refuse(u16, usize),
    Settle,
    Carry(u16, u16),
    Perform(u16),
    Pass(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..3u16, prop_oneof![Just(Want::Nothing), (1..80u32).prop_map(Want::Last)]).prop_map(|(n, w)| Step::Join(n, w)),
        1 => (0..3u16).prop_map(Step::Leave),
        8 => (0..3u16).prop_map(Step::Publish),
        4 => (0..3u16).prop_map(Step::Volatile),
        1 => (0..3u16).prop_map(Step::Cut),
        2 => (0..3u16).prop_map(Step::Reconnect),
        1 => (0..3u16, 1..4usize).prop_map(|(n, frames)| Step::Refuse(n, frames)),
        2 => Just(Step::Settle),
        6 => (0..3u16, 0..3u16).prop_map(|(a, b)| Step::Carry(a, b)),
        4 => (0..3u16).prop_map(Step::Perform),
        1 => (50..2_000u64).prop_map(Step::Pass),
    ]
}

fn run(steps: Vec<Step>) {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    let mut published = 0;
    for step in steps {
        match step {
            Step::Join(node, want) => _ = world.join(node, &room, want),
            Step::Leave(node) => {
                world.settle();
                if world.nodes[usize::from(node)].members.remove(&room).is_some() {
                    world.leave(node, &room);
                }
            }
            Step::Publish(node) => {
                published += 1;
                world.publish(node, &room, &published.to_string());
            }
            Step::Volatile(node) => {
                published += 1;
                world.publish_with(node, &room, &format!("v{published}"), FLAG_VOLATILE, "");
            }
            Step::Cut(of) => world.cut((of + 1) % 3, (of + 2) % 3),
            Step::Reconnect(of) => world.reconnect_others(of),
            Step::Refuse(node, frames) => world.nodes[usize::from(node)].refuses = frames,
            Step::Settle => world.settle(),
            Step::Carry(a, b) => _ = world.carry((a, b)),
            Step::Perform(node) => _ = world.perform(node),
            Step::Pass(ms) => world.pass(Duration::from_millis(ms)),
        }
    }
    for of in 0..3 {
        world.reconnect_others(of);
        world.nodes[usize::from(of)].refuses = 0;
    }
    world.pass(Duration::from_secs(12));
    world.check();
    let owner = world.owner(&room);
    in_order(&world, owner);
    complete(&world, owner, &room);
    once(&world, &room);
}

/// Asserts that each node's publishes got their offsets in publish order.
fn in_order(world: &World, owner: usize) {
    let mut newest: BTreeMap<NodeId, u64> = BTreeMap::new();
    for frame in world.stored(owner) {
        let number = text_of(&frame.payload).parse().unwrap();
        let before = newest.insert(frame.origin.node, number);
        assert!(before < Some(number), "{number} of {:?} was overtaken by {before:?}", frame.origin.node);
    }
}

/// Asserts that every member received all frames since its join, or a gap notice. Two broken links isolate a node,
/// which may end the epoch.
fn complete(world: &World, owner: usize, room: &RoomKey) {
    let accepted: Vec<(u64, String)> =
        world.stored(owner).into_iter().map(|frame| (frame.n, text_of(&frame.payload))).collect();
    let unique: BTreeSet<&String> = accepted.iter().map(|(_, text)| text).collect();
    assert_eq!(unique.len(), accepted.len(), "a message got two offsets");
    for (number, node) in world.nodes.iter().enumerate() {
        let Some(Member { joined_at: Some((fence, past)), seen }) = node.members.get(room) else { continue };
        if seen.iter().any(|seen| matches!(seen, Seen::Gap(_))) {
            continue;
        }
        let live: Vec<&String> = accepted.iter().filter(|(n, _)| *n > fence.n).map(|(_, text)| text).collect();
        let mut got = world.live(u16::try_from(number).unwrap(), room);
        got.retain(|text| !text.starts_with('v'));
        assert_eq!(got.iter().collect::<Vec<_>>(), live, "node {number} after its join at {fence:?}");
        let before: Vec<&String> = accepted.iter().filter(|(n, _)| *n <= fence.n).map(|(_, text)| text).collect();
        assert_eq!(past.iter().collect::<Vec<_>>(), before[before.len() - past.len()..], "node {number}'s history");
    }
}

/// Asserts that volatile messages are delivered at most once. `in_order` would fail on a stored one.
fn once(world: &World, room: &RoomKey) {
    for node in 0..3 {
        if !world.nodes[usize::from(node)].members.contains_key(room) {
            continue;
        }
        let mut got = world.live(node, room);
        got.retain(|text| text.starts_with('v'));
        let unique: BTreeSet<&String> = got.iter().collect();
        assert_eq!(unique.len(), got.len(), "node {node} received a volatile message twice");
    }
}

/// Uses a fixed seed, so that a failure is caused by a code change. `SCHEDULE_SEED=7 SCHEDULES=5000` explores other
/// schedules.
pub(super) fn exploration(default_cases: u32) -> ProptestConfig {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse().ok());
    let seed = number("SCHEDULE_SEED").unwrap_or(0x57a7);
    let cases = number("SCHEDULES").and_then(|cases| u32::try_from(cases).ok()).unwrap_or(default_cases);
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(seed), ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(exploration(300))]

    #[test]
    fn no_schedule_loses_repeats_or_reorders(steps in proptest::collection::vec(step(), 1..120)) {
        run(steps);
    }
}

/// A full lane directly after two links reconnect must not reorder publishes.
#[test]
fn a_full_lane_after_reconnects_keeps_the_order() {
    use Step::{Cut, Join, Publish, Reconnect, Refuse, Settle};
    run(vec![
        Cut(2),
        Publish(1),
        Join(2, Want::Nothing),
        Settle,
        Publish(0),
        Cut(1),
        Publish(1),
        Refuse(2, 2),
        Reconnect(2),
        Reconnect(1),
        Publish(2),
        Settle,
    ]);
}
