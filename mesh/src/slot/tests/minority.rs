//! Tests of `cluster.minority = "read_only"`: an owner without two of three votes refuses publishes and still serves
//! history.

use super::*;

#[test]
fn the_minority_side_of_a_partition_is_read_only() {
    let limits = Limits { needs_quorum: true, ..Limits::default() };
    let (mut world, room) = (World::of(3, &limits), room_of(0, 3));
    world.join(0, &room, Want::Nothing);
    let first = world.publish(0, &room, "before");
    world.pass(Duration::from_secs(1));
    assert!(matches!(world.published(0, first), Some(Ok(_))), "a new slot has a quorum");

    world.isolate_first();
    let early = world.publish(0, &room, "early");
    world.pass(Duration::from_secs(7));
    let (smaller, larger) = (world.publish(0, &room, "smaller"), world.publish(1, &room, "larger"));
    world.pass(Duration::from_secs(1));
    assert_eq!(world.published(0, early), Some(Err(Refusal::Timeout)), "the partition was not detected yet");
    assert_eq!(world.published(0, smaller), Some(Err(Refusal::NoQuorum)));
    assert!(matches!(world.published(1, larger), Some(Ok(_))));
    let page = Want::Page { limit: 10, since: None, reverse: false };
    assert_eq!(payloads(&world.history(0, &room, page)), ["before"]);

    world.heal();
    let after = world.publish_and_settle(0, &room, "after");
    assert!(matches!(world.published(0, after), Some(Ok(_))));
    assert_eq!(payloads(&world.history(0, &room, page)), ["before", "larger", "after"]);
}

#[test]
fn an_isolated_node_accepts_publishes_again_when_a_peer_restarts() {
    let limits = Limits { needs_quorum: true, ..Limits::default() };
    let (mut world, room) = (World::of(2, &limits), room_of(0, 2));
    world.publish(0, &room, "before");
    world.pass(Duration::from_secs(1));
    world.cut(0, 1);
    world.view(&[0]);
    world.pass(Duration::from_secs(7));
    let alone = world.publish_and_settle(0, &room, "alone");
    assert_eq!(world.published(0, alone), Some(Err(Refusal::NoQuorum)));

    world.nodes[1] = Node::new(1, limits, BTreeMap::new());
    world.view(&[0, 1]);
    world.connect(0, 1);
    world.pass(Duration::from_secs(2));
    let again = world.publish_and_settle(0, &room, "again");
    assert!(matches!(world.published(0, again), Some(Ok(_))));
}
