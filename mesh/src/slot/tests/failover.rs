//! Tests the documented pause of a room when a node is lost, on the virtual clock.

use super::*;

/// The pause that the delivery guarantees state.
const PAUSE_MAX: Duration = Duration::from_millis(1_500);
/// The interval at which `World::pass` advances the clock.
const STEP: Duration = Duration::from_millis(50);

/// The lost node is the room's owner, its replica or its witness, at each phase of the heartbeats and resends. A killed
/// process and a dead machine differ in whether the links close. Gossip has not yet noticed either.
#[test]
fn a_room_pauses_for_at_most_one_and_a_half_seconds_when_a_node_is_lost() {
    for (lost, links_close) in (0..3).flat_map(|lost| [(lost, true), (lost, false)]) {
        for phase in 0..10 {
            let others: Vec<u16> = (0..3).filter(|node| *node != lost).collect();
            let (mut world, room) = with_room(3, 0, &others);
            let first = world.publish_and_settle(0, &room, "before");
            world.pass(Duration::from_secs(5) + STEP * phase);
            assert!(matches!(world.published(0, first), Some(Ok(_))));
            if links_close {
                world.cut_all(lost);
            } else {
                world.stalled.extend(others.iter().flat_map(|other| [(lost, *other), (*other, lost)]));
            }
            let tokens: Vec<u64> = others.iter().map(|node| world.publish(*node, &room, &node.to_string())).collect();
            world.pass(PAUSE_MAX);
            world.check();
            for (node, token) in others.iter().zip(tokens) {
                let case = format!("node {node}, after losing {lost} in phase {phase}; links close: {links_close}");
                assert!(matches!(world.published(*node, token), Some(Ok(_))), "no ack on {case}");
                assert_eq!((world.live(*node, &room).len(), world.gaps(*node, &room)), (3, 0), "{case}");
            }
        }
    }
}
