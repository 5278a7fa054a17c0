//! Tests of the time after a partition in which two epochs of a slot exist and their nodes reach each other.

use super::*;
use crate::wire::term::{Incarnation, ReplicaSet, Term, TermId, TermMessage};

/// A partition in which both sides have published, and which has just healed. The ring assigns the room to node 0, the
/// minority. Returns the node that owns the room in the majority, and its epoch.
fn healed(room: &RoomKey) -> (World, u16, u64) {
    let mut world = World::new(3);
    (0..3).for_each(|node| _ = world.join(node, room, Want::Nothing));
    world.publish(0, room, "before");
    world.pass(Duration::from_secs(1));
    world.isolate_first();
    world.pass(Duration::from_secs(7));
    world.publish(0, room, "minority");
    world.publish(1, room, "majority");
    world.pass(Duration::from_secs(1));
    let owner = (1..3).find(|node| world.nodes[usize::from(*node)].slots.slots.log(room.slot()).is_some()).unwrap();
    let epoch = world.nodes[usize::from(owner)].slots.terms.epoch_of(room.slot());
    world.reconnect_first();
    (world, owner, epoch)
}

/// Advances the clock while the links from node 0 carry heartbeats only.
fn pass_while_minority_is_slow(world: &mut World, time: Duration) {
    let end = world.now + time;
    while world.now < end {
        for to in 1..3 {
            world.stalled.insert((0, to));
            world.nodes[usize::from(to)].slots.cx.liveness.note_seen(NodeId(0), world.now);
        }
        world.pass(Duration::from_millis(50));
    }
    world.stalled.clear();
}

/// Checks that the majority commits during the merge, and that its members notice nothing but new messages.
fn assert_majority_kept_its_epoch(mut world: World, room: &RoomKey, epoch: u64) {
    let during = world.publish(1, room, "during");
    pass_while_minority_is_slow(&mut world, Duration::from_millis(50));
    assert!(matches!(world.published(1, during), Some(Ok(_))));
    world.pass(Duration::from_secs(8));
    world.publish(0, room, "after");
    world.pass(Duration::from_secs(1));
    world.check();
    assert_eq!(world.nodes[world.owner(room)].slots.terms.epoch_of(room.slot()), epoch);
    for node in 1..3 {
        assert_eq!(world.gaps(node, room), 0, "node {node}");
        assert_eq!(world.live(node, room), ["before", "majority", "during", "minority", "after"]);
    }
}

fn replica(world: &World, owner: u16, room: &RoomKey) -> Option<NodeId> {
    Some(world.nodes[usize::from(owner)].slots.terms.term(room.slot())?.triple.replica?.node)
}

#[test]
fn a_node_does_not_become_the_replica_before_its_terms_have_arrived() {
    let room = room_of(0, 3);
    let (mut world, owner, epoch) = healed(&room);
    pass_while_minority_is_slow(&mut world, Duration::from_secs(3));
    assert_eq!(replica(&world, owner, &room), Some(NodeId(3 - owner)));
    assert_majority_kept_its_epoch(world, &room, epoch);
}

#[test]
fn the_witness_replaces_a_replica_that_turns_out_to_own_another_epoch() {
    let room = room_of(0, 3);
    let (mut world, owner, epoch) = healed(&room);
    pass_while_minority_is_slow(&mut world, Duration::from_secs(6));
    assert_eq!(replica(&world, owner, &room), Some(NodeId(0)), "the wait for its terms has timed out");
    while world.nodes[usize::from(owner)].slots.terms.rival(room.slot()).is_none() {
        assert!(world.carry((0, owner)), "the minority's term never arrived");
    }
    for _ in 0..7 {
        pass_while_minority_is_slow(&mut world, Duration::from_secs(1));
        assert_eq!(replica(&world, owner, &room), Some(NodeId(3 - owner)));
    }
    assert_majority_kept_its_epoch(world, &room, epoch);
}

#[test]
fn a_replica_does_not_complete_its_log_from_a_witness_that_owns_another_epoch() {
    // The other epoch's log ends before, at and after the offset up to which the replica lacks frames.
    for foreign_frames in 1..=3 {
        let (mut world, room) = (World::new(3), room_of(0, 3));
        world.isolate_first();
        world.pass(Duration::from_secs(7));
        (0..foreign_frames).for_each(|_| _ = world.publish(0, &room, "minority"));
        world.pass(Duration::from_secs(1));
        assert_eq!(world.acked(0).len(), foreign_frames);

        let [witness, owner, replica] = [0, 1, 2].map(|node| Incarnation { node: NodeId(node), generation: 1 });
        let id = TermId { number: 1, lineage: 7 };
        let term = Term::first(id, ReplicaSet { owner, replica: Some(replica), witness: Some(witness) });
        let message = TermMessage::Began { term, from: 2, stamped: id, base: 2 };
        let began = Control::Slot { slot: room.slot(), say: message }.encode();
        world.nodes[2].slots.handle_frame(owner.node, &began, world.now, world.now_ms).unwrap();
        world.cut(1, 2);
        world.connect(0, 2);
        world.stalled.extend([(0, 2), (2, 0)]);
        world.pass(Duration::from_secs(2));
        let copy = world.nodes[2].slots.terms.as_replica_mut(room.slot()).unwrap();
        assert_eq!((copy.source, copy.complete), (terms::Source::Unavailable, false), "{foreign_frames} frames");
        assert_eq!(world.stored(2), []);
    }
}

#[test]
fn a_minority_does_not_win_with_members_that_have_not_confirmed_its_term() {
    let room = room_of(0, 3);
    let (mut world, _, epoch) = healed(&room);
    // The majority's terms are delayed until the minority has recruited both nodes, in a term above theirs.
    let [owner, replica, witness] = [0, 1, 2].map(|node| Incarnation { node: NodeId(node), generation: 1 });
    let parent = world.nodes[0].slots.terms.term(room.slot()).unwrap().id;
    let triple = ReplicaSet { owner, replica: Some(replica), witness: Some(witness) };
    let recruited = Term { id: TermId { number: parent.number + 9, ..parent }, parent, triple };
    world.nodes[0].slots.enter_term(room.slot(), recruited, world.now, world.now_ms);
    world.pass(Duration::from_secs(10));
    assert_eq!(world.nodes[world.owner(&room)].slots.terms.epoch_of(room.slot()), epoch);
    assert_eq!(world.history(1, &room, Want::Last(9)).frames.len(), 3);
}

#[test]
fn a_merge_follows_its_target_into_a_third_epoch() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.isolate_first();
    world.cut(1, 2);
    (1..3).for_each(|node| world.view(&[node]));
    world.pass(Duration::from_secs(7));
    for node in 0..3 {
        world.publish(node, &room, &node.to_string());
        world.pass(Duration::from_secs(1));
        // Each node's epoch outranks that of the next.
        let slots = &mut world.nodes[usize::from(node)].slots;
        let term = slots.terms.term(room.slot()).unwrap();
        let id = TermId { number: 30 - 10 * u32::from(node), ..term.id };
        slots.enter_term(room.slot(), Term { id, parent: term.id, ..term }, world.now, world.now_ms);
    }
    world.view(&[1, 2]);
    world.connect(1, 2);
    world.settle();
    world.stalled.insert((2, 1));
    world.pass(Duration::from_millis(200));
    world.flush(2, 1);
    world.settle();
    assert!(world.nodes[2].slots.terms.as_owner(room.slot()).unwrap().is_merging());

    world.reconnect_first();
    world.pass(Duration::from_millis(500));
    assert!(!world.nodes[1].slots.slots.is_owned(room.slot()), "the target has merged into the first epoch");
    world.stalled.clear();
    world.pass(Duration::from_secs(8));
    assert_eq!(world.owner(&room), 0);
    let mut history = payloads(&world.history(2, &room, Want::Last(10)));
    history.sort();
    assert_eq!(history, ["0", "1", "2"]);
}

#[test]
fn a_merge_ends_although_the_replica_of_its_target_dies() {
    // The replica dies after each number of frames from the minority, and so also in the middle of the merge.
    let mut interrupted_merges = 0;
    for frames in 0..40 {
        let room = room_of(0, 3);
        let (mut world, owner, _) = healed(&room);
        world.stalled.insert((0, owner));
        for _ in 0..frames {
            world.pass(Duration::from_millis(10));
            world.carry((0, owner));
        }
        let minority = world.nodes[0].slots.terms.as_owner(room.slot());
        interrupted_merges += usize::from(minority.is_some_and(terms::OwnerState::is_merging));
        world.cut_all(3 - owner);
        world.view(&[0, owner]);
        world.stalled.clear();
        world.pass(Duration::from_secs(8));
        world.publish(0, &room, "after");
        world.pass(Duration::from_secs(1));
        let history = payloads(&world.history(owner, &room, Want::Last(9)));
        assert_eq!(history.len(), 4, "{history:?} after {frames} frames");
    }
    assert!(interrupted_merges > 0);
}

#[test]
fn a_replica_that_is_left_alone_deduplicates_without_a_scan_of_its_disk() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.publish_with(0, &room, "once", 0, "id");
    world.pass(Duration::from_secs(1));
    let replica = world.nodes[0].slots.terms.term(room.slot()).unwrap().triple.replica.unwrap().node.0;
    (0..3).filter(|node| *node != replica).for_each(|node| world.cut(node, replica));
    world.view_of(replica, &[replica]);
    world.pass(Duration::from_secs(7));
    let again = world.publish_with(replica, &room, "once", 0, "id");
    world.pass(Duration::from_secs(1));
    assert!(matches!(world.published(replica, again), Some(Ok(_))));
    assert_eq!((world.stored(replica.into()).len(), world.nodes[usize::from(replica)].scans), (1, 0));
}

#[test]
fn a_slot_that_was_opened_before_the_first_view_merges_with_the_cluster() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.isolate_first();
    world.nodes[0] = Node::new(0, Limits::default(), BTreeMap::new());
    world.pass(Duration::from_secs(7));
    (0..3).for_each(|node| _ = world.join(node, &room, Want::Nothing));
    world.publish_and_settle(1, &room, "cluster");
    world.publish_and_settle(0, &room, "early");
    assert_eq!(world.acked(0), ["early"]);
    world.heal();
    world.publish_and_settle(1, &room, "from the cluster");
    world.publish_and_settle(0, &room, "to the cluster");
    for node in 0..3 {
        assert!(world.live(node, &room).ends_with(&["from the cluster".into(), "to the cluster".into()]), "{node}");
        assert!(world.nodes[usize::from(node)].slots.unserved(world.now).is_empty());
    }
    let mut history = payloads(&world.history(2, &room, Want::Last(10)));
    history.sort();
    assert_eq!(history, ["cluster", "early", "from the cluster", "to the cluster"]);
}

#[test]
fn a_slot_with_a_log_but_no_term_is_unserved() {
    let (mut world, room) = with_room(3, 0, &[0, 1]);
    assert!(world.nodes.iter().all(|node| node.slots.unserved(world.now).is_empty()));
    world.nodes[0].slots.terms = Terms::new(1);
    assert_eq!(world.nodes[0].slots.unserved(world.now), [room.slot()]);
}
