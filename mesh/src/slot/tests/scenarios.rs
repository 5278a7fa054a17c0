//! Scenario tests of the replication protocol, one guarantee each.

use super::*;
use crate::wire::{
    message::LaneMessage,
    request::Part,
    term::{Incarnation, Known, ReplicaSet, Term, TermId},
};

#[test]
fn members_on_all_nodes_see_one_order() {
    let (mut world, room) = with_room(3, 1, &[0, 1, 2]);
    for n in 0..30 {
        world.publish(n % 3, &room, &n.to_string());
    }
    world.settle();
    world.check();
    let first = world.live(0, &room);
    assert_eq!(first.len(), 30);
    assert_eq!(world.live(1, &room), first);
    assert_eq!(world.live(2, &room), first);
}

#[test]
fn a_node_without_members_receives_no_frame() {
    let (mut world, room) = with_room(3, 0, &[1]);
    world.publish_and_settle(1, &room, "x");
    assert_eq!((world.nodes[1].received_frames, world.nodes[2].received_frames), (1, 0));
}

#[test]
fn a_subscription_ends_after_the_last_member_and_the_linger_time() {
    let (mut world, room) = with_room(2, 0, &[1]);
    world.leave(1, &room);
    world.pass(Duration::from_secs(16));
    world.publish_and_settle(0, &room, "x");
    assert_eq!(world.nodes[1].received_frames, 0);
}

#[test]
fn a_late_join_gets_history_and_live_frames_without_a_gap() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.publish_numbers(1, &room, 0..200);
    world.settle();
    world.join(2, &room, Want::Last(120));
    // Interleave the subscription reply, the history request and new messages.
    for n in 200..260 {
        world.publish(1, &room, &n.to_string());
        world.perform(1);
        world.perform(2);
        world.carry((1, 0));
        world.perform(0);
        world.carry((2, 0));
        world.carry((0, 2));
    }
    world.settle();
    world.check();
    let (_, mut all) = world.nodes[2].members[&room].joined_at.clone().unwrap();
    assert_eq!(all.len(), 120);
    all.extend(world.live(2, &room));
    assert_eq!(all, texts(260 - u32::try_from(all.len()).unwrap()..260));
}

#[test]
fn a_broken_link_costs_no_message() {
    let (mut world, room) = with_room(2, 0, &[1]);
    for n in 0..100 {
        world.publish(0, &room, &n.to_string());
        if n == 50 {
            world.perform(0);
            world.cut(0, 1);
        }
        if n == 80 {
            world.connect(0, 1);
        }
    }
    world.pass(Duration::from_secs(1));
    world.check();
    assert_eq!(world.live(1, &room), texts(0..100));
}

#[test]
fn a_resent_publish_gets_one_offset() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    let token = world.publish(1, &room, "once");
    world.perform(1);
    world.carry((1, 0));
    world.perform(0);
    // The owner accepted the publish, and its reply is lost with the link.
    world.cut(0, 1);
    world.connect(0, 1);
    world.settle();
    assert!(matches!(world.published(1, token), Some(Ok(_))));
    assert_eq!(world.live(0, &room), ["once"]);
    assert_eq!(world.nodes[0].slots.take_released_for_peers(), 1, "a duplicate was counted");
}

#[test]
fn a_publish_to_an_unreachable_owner_is_refused_after_the_timeout() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.cut(0, 1);
    let token = world.publish(1, &room, "x");
    world.pass(Duration::from_millis(4_900));
    assert_eq!(world.published(1, token), None);
    world.pass(Duration::from_secs(1));
    assert!(matches!(world.published(1, token), Some(Err(Refusal::Overloaded { .. }))));
}

#[test]
fn frames_dropped_for_a_full_lane_are_fetched_again() {
    let (mut world, room) = with_room(2, 0, &[1]);
    world.publish_and_settle(0, &room, "0");
    world.nodes[1].refuses = 1;
    world.publish_and_settle(0, &room, "1");
    world.publish(0, &room, "2");
    world.pass(Duration::from_secs(2));
    world.check();
    assert_eq!(world.live(1, &room), texts(0..3));
}

/// Three nodes, each with a member of a room that `owner` owns. The replica is in sync.
fn three(owner: u16) -> (World, RoomKey) {
    let (mut world, room) = with_room(3, owner, &[0, 1, 2]);
    world.publish(0, &room, "before");
    world.pass(Duration::from_secs(1));
    assert_eq!(world.nodes[usize::from(owner)].slots.census().single_copy, 0);
    (world, room)
}

#[test]
fn the_replica_takes_over_from_a_dead_owner_without_a_gap() {
    let (mut world, room) = three(2);
    world.cut_all(2);
    let during = world.publish(1, &room, "during");
    world.pass(Duration::from_millis(1_500));
    world.publish_and_settle(1, &room, "after");
    world.check();
    assert!(matches!(world.published(1, during), Some(Ok(_))), "a publish waits for the new owner");
    for node in 0..2 {
        assert_eq!(world.live(node, &room), ["before", "during", "after"]);
        assert_eq!(world.gaps(node, &room), 0, "node {node}");
    }
    assert_eq!(world.live(2, &room), ["before"]);
}

#[test]
fn a_new_slot_has_an_in_sync_replica_from_its_first_message() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.publish_and_settle(0, &room, "first");
    let complete =
        world.nodes.iter().filter(|node| node.slots.term_report(room.slot()).part == Part::Replica { whole: true });
    let pages: u64 = world.nodes.iter().map(|node| node.slots.handover().progress).sum();
    assert_eq!((complete.count(), pages), (1, 0), "the replica must be in sync without a backfill page");
}

#[test]
fn nothing_is_delivered_before_the_replica_has_it() {
    let (mut world, room) = three(0);
    let token = world.publish(0, &room, "x");
    world.perform(0);
    assert_eq!(world.published(0, token), None);
    assert_eq!(world.live(0, &room), ["before"]);
    world.settle();
    assert!(matches!(world.published(0, token), Some(Ok(_))));
    for node in 0..3 {
        assert_eq!(world.live(node, &room), ["before", "x"]);
    }
}

#[test]
fn replication_is_windowed_and_recovers_from_a_lost_frame() {
    let (mut world, room) = three(0);
    let tokens = world.publish_numbers(0, &room, 0..3_000);
    world.perform(0);
    let to_replica = world.wires.values_mut().max_by_key(|wire| wire.len()).unwrap();
    assert!((250..375).contains(&to_replica.len()), "{}", to_replica.len());
    to_replica.pop_front();
    world.pass(Duration::from_millis(300));
    assert!(tokens.iter().all(|token| matches!(world.published(0, *token), Some(Ok(_)))));
    world.check();
}

#[test]
fn a_draining_owner_hands_over_and_the_epoch_continues() {
    let (mut world, room) = three(0);
    world.drain(0, &[0, 1, 2]);
    for n in 0..40 {
        world.publish(n % 3, &room, &n.to_string());
        world.pass(Duration::from_millis(50));
    }
    world.pass(Duration::from_secs(2));
    world.check();
    assert_ne!(world.owner(&room), 0);
    for node in 0..3 {
        assert_eq!(world.live(node, &room).len(), 41);
        assert_eq!(world.gaps(node, &room), 0, "node {node}");
    }
    let census = world.nodes[0].slots.census();
    assert_eq!((census.owned, census.replica_in_sync, census.replica_syncing), (0, 0, 0), "{census:?}");
}

#[test]
fn a_slot_moves_to_its_ring_owner_when_that_node_joins() {
    let (mut world, room) = (World::new(3), room_of(2, 3));
    world.cut_all(2);
    world.view(&[0, 1]);
    world.pass(Duration::from_secs(3));
    world.join(0, &room, Want::Nothing);
    for n in 0..20 {
        world.publish(1, &room, &n.to_string());
        world.pass(Duration::from_millis(50));
    }
    assert_ne!(world.owner(&room), 2);
    world.view(&[0, 1, 2]);
    world.connect_all(2);
    for n in 20..60 {
        world.publish(1, &room, &n.to_string());
        world.pass(Duration::from_millis(50));
    }
    world.pass(Duration::from_secs(2));
    world.check();
    assert_eq!(world.owner(&room), 2);
    assert_eq!(world.live(0, &room), texts(0..60));
    assert_eq!(world.gaps(0, &room), 0);
    let history = world.history(1, &room, Want::Page { limit: 100, since: None, reverse: false });
    assert_eq!(payloads(&history), texts(0..60));
    assert_eq!(world.nodes[2].slots.census().single_copy, 0);
}

#[test]
fn both_sides_of_a_partition_are_in_one_history_after_the_merge() {
    let (mut world, room) = three(0);
    world.isolate_first();
    for n in 0..200 {
        world.publish(n % 3, &room, &format!("{}-{n}", n % 3));
        world.pass(Duration::from_millis(50));
    }
    world.heal();
    world.check();
    let owner = u16::try_from(world.owner(&room)).unwrap();
    let history = world.history(owner, &room, Want::Page { limit: 1_000, since: None, reverse: false });
    let held: BTreeSet<String> = payloads(&history).into_iter().collect();
    assert_eq!(held.len(), history.frames.len(), "the history has a duplicate");
    let acked: Vec<String> = (0..3).flat_map(|node| world.acked(node)).collect();
    assert!(acked.len() > 150, "{}", acked.len());
    let missing: Vec<&String> = acked.iter().filter(|text| !held.contains(*text)).collect();
    assert!(missing.is_empty(), "{missing:?} of {}", acked.len());
    assert_eq!((world.gaps(1, &room), world.gaps(2, &room)), (0, 0), "the majority keeps its epoch");
    assert!(world.gaps(0, &room) > 0);
}

#[test]
fn a_publish_that_the_other_side_never_received_is_delivered_after_the_merge() {
    let (mut world, room) = three(1);
    let token = world.publish(0, &room, "on its way");
    world.perform(0);
    // The publish is lost in flight, which its origin cannot know.
    world.isolate_first();
    world.pass(Duration::from_secs(10));
    assert!(matches!(world.published(0, token), Some(Ok(_))), "the minority side must accept the publish");
    world.heal();
    world.check();
    for node in [1, 2] {
        assert_eq!(world.gaps(node, &room), 0, "node {node}");
        assert_eq!(world.live(node, &room), ["before", "on its way"], "node {node}");
    }
}

#[test]
fn an_isolated_owners_frames_are_delivered_after_the_merge_even_if_its_links_fail_late() {
    let (mut world, room) = three(0);
    // All traffic of node 0 is dropped, and the views change before the links go down.
    world.wires.retain(|(from, to), _| ![from, to].contains(&&0));
    world.view(&[0]);
    world.view(&[1, 2]);
    world.pass(Duration::from_secs(3));
    let token = world.publish(0, &room, "alone");
    world.pass(Duration::from_secs(4));
    let answer = world.published(0, token);
    assert!(matches!(answer, Some(Ok(_))), "the minority side must accept the publish: {answer:?}");
    world.cut_all(0);
    world.pass(Duration::from_secs(8));
    world.heal();
    world.check();
    for node in [1, 2] {
        assert_eq!(world.gaps(node, &room), 0, "node {node}");
        assert_eq!(world.live(node, &room), ["before", "alone"], "node {node}");
    }
}

#[test]
fn a_deposed_owner_does_not_report_recovered_for_a_position_beyond_its_log() {
    let (mut world, room) = three(0);
    // Drop all traffic of node 0, which does not notice and still acts as the owner.
    world.wires.retain(|(from, to), _| ![from, to].contains(&&0));
    world.pass(Duration::from_millis(1_500));
    world.publish_and_settle(1, &room, "elsewhere");
    let Some(Seen::Live(position, _)) = world.nodes[1].members[&room].seen.last().cloned() else {
        panic!("not delivered")
    };
    let history = world.joined(0, &room, Want::Since { after: position.n, lineage: Some(position.lineage) });
    assert_eq!((history.lineage, history.recovered), (position.lineage, Some(false)));
}

#[test]
fn a_new_owner_that_yields_merges_its_uncommitted_inherited_frames() {
    let (mut world, room) = three(0);
    let token = world.publish(0, &room, "acked");
    world.flush(0, 1);
    world.flush(1, 0);
    world.perform(0);
    assert!(matches!(world.published(0, token), Some(Ok(_))));
    // The replica never learns that the frame was committed, and takes over with the witness's vote.
    world.isolate_first();
    let (now, now_ms) = (world.now + Duration::from_millis(200), world.now_ms + 200);
    world.nodes[1].slots.handle_timeout(now, now_ms);
    world.flush(1, 2);
    world.flush(2, 1);
    assert!(matches!(world.nodes[1].slots.slots.get(room.slot()), Some(Slot::Owner(_))));
    let owner = Incarnation { node: NodeId(2), generation: 1 };
    let replica_set = ReplicaSet { owner, replica: Some(Incarnation { node: NodeId(0), ..owner }), witness: None };
    let into = Term::first(TermId { number: 99, lineage: 99 }, replica_set);
    let welcome = crate::wire::term::TermMessage::Welcome { term: into, known: Known::default() };
    world.nodes[1].slots.handle_term_message(owner.node, room.slot(), welcome, now, now_ms);
    world.perform(1);
    let is_merged = |bytes: &Bytes| match LaneMessage::decode(bytes) {
        Ok(LaneMessage::Frame(frame)) => frame.term == 0 && frame.is_history_only() && frame.payload == "acked",
        _ => false,
    };
    assert_eq!(world.wires[&(1, 2)].iter().filter(|bytes| is_merged(bytes)).count(), 1);
}

#[test]
fn a_join_waits_until_merged_frames_are_committed() {
    let (mut world, room) = three(0);
    let (me, now, now_ms) = (Incarnation { node: NodeId(2), generation: 1 }, world.now, world.now_ms);
    let mut frame = (*world.stored(0)[0]).clone();
    (frame.lineage, frame.origin.oseq, frame.payload) = (99, 99, Bytes::from_static(b"brought"));
    let frame = log::to_merged_frame(&frame, me, 1, false);
    world.nodes[0].slots.handle_remote_publish(me.node, frame, now, now_ms);
    // A client from the other epoch already received the frame there, and would receive it again.
    let token = world.join(0, &room, Want::Nothing);
    world.perform(0);
    assert!(!world.nodes[0].answers.contains_key(&token));
    world.settle();
    assert!(world.nodes[0].answers.contains_key(&token));
    assert_eq!(world.live(1, &room), ["before", "brought"]);
}

#[test]
fn a_repeated_id_gets_the_first_reply_and_delivers_nothing() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    let first = world.publish_with(1, &room, "a", 0, "id");
    world.settle();
    let again = world.publish_with(0, &room, "b", 0, "id");
    world.settle();
    assert_eq!(world.published(1, first), world.published(0, again));
    assert_eq!(world.live(0, &room), ["a"]);
    world.pass(Duration::from_secs(121));
    world.publish_with(0, &room, "c", 0, "id");
    world.settle();
    assert_eq!(world.live(0, &room), ["a", "c"]);
}

#[test]
fn a_volatile_message_has_no_offset_and_is_in_no_history() {
    let (mut world, room) = with_room(2, 0, &[1]);
    let token = world.publish_with(0, &room, "v", FLAG_VOLATILE, "");
    world.settle();
    assert!(matches!(world.published(0, token), Some(Ok(Position { n: 0, .. }))));
    assert_eq!(world.live(1, &room), ["v"]);
    assert!(world.history(1, &room, Want::Page { limit: 10, since: None, reverse: false }).frames.is_empty());
}

#[test]
fn a_graceful_shutdown_keeps_the_epoch_the_offsets_and_recovery() {
    let (mut world, room) = (World::new(1), RoomKey::new("/", "a"));
    world.join(0, &room, Want::Nothing);
    world.settle();
    let positions = world.commit_numbers(&room, 0..3);
    let resume = world.nodes[0].slots.to_resume();
    let resume = resume.into_iter().map(|(slot, resume)| (slot, Resume::decode(resume.encode()).unwrap())).collect();
    let store = std::mem::take(&mut world.nodes[0].store);
    world.nodes[0] = Node { store, ..Node::new(0, Limits::default(), resume) };
    let next = world.commit_numbers(&room, 3..4)[0];
    assert_eq!((next.lineage, next.n), (positions[0].lineage, positions[2].n + 1));
    let since = Want::Since { after: positions[0].n, lineage: Some(positions[0].lineage) };
    let history = world.joined(0, &room, since);
    assert_eq!((history.recovered, payloads(&history)), (Some(true), texts(1..4)));
}

#[test]
fn recovered_is_false_unless_the_history_is_provably_complete() {
    let (mut world, room) = (World::new(1), RoomKey::new("/", "a"));
    world.nodes[0] = Node::new(0, Limits { history_size: 5, log_items: 3, ..Limits::default() }, BTreeMap::new());
    let Position { lineage: epoch, n: first } = world.commit_numbers(&room, 0..1)[0];
    world.publish_numbers(0, &room, 1..6);
    for (case, after, lineage, recovered, missed) in [
        ("a client at the first offset", first, Some(epoch), true, 1..6),
        ("six messages, five retained", 0, Some(epoch), false, 1..6),
        ("another epoch", first, Some(epoch + 1), false, 1..6),
        ("an epoch that was never issued", first, None, false, 1..6),
        ("a client at the last offset has missed nothing", first + 5, Some(epoch), true, 0..0),
        ("a position beyond the commit offset", 999, Some(epoch), false, 1..6),
    ] {
        let history = world.joined(0, &room, Want::Since { after, lineage });
        assert_eq!((history.recovered, payloads(&history)), (Some(recovered), texts(missed)), "{case}");
    }
}

#[test]
fn expired_history_is_omitted_and_reported_as_a_gap() {
    let (mut world, room) = (World::new(1), RoomKey::new("/", "a"));
    let first = world.publish(0, &room, "old");
    world.publish_and_settle(0, &room, "older than the window");
    let position = world.published(0, first).unwrap().unwrap();
    world.pass(Duration::from_secs(640));
    world.publish(0, &room, "new");
    let page = Want::Page { limit: 10, since: Some((position.n, Some(position.lineage))), reverse: false };
    let history = world.history(0, &room, page);
    assert_eq!((payloads(&history), history.gap), (vec!["new".to_owned()], true));
}

#[test]
fn a_join_while_the_link_is_broken_waits_for_the_owner() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    let third = world.nodes[0].slots.cx.liveness.table().unwrap().replica_set(room.slot())[2].unwrap().0;
    world.join(third, &room, Want::Nothing);
    world.settle();
    world.cut(0, third);
    world.publish(0, &room, "unseen");
    let token = world.join(third, &room, Want::Last(10));
    world.settle();
    let at = usize::from(third);
    assert!(!world.nodes[at].answers.contains_key(&token), "replied from a copy that is known to be stale");
    world.connect(0, third);
    world.pass(Duration::from_millis(500));
    let Some(Answer::Joined(Ok(history))) = world.nodes[at].answers.remove(&token) else { panic!("not joined") };
    assert_eq!(payloads(&history), ["unseen"]);
}

#[test]
fn a_join_times_out_if_the_owner_cannot_commit_its_inherited_frames() {
    let (mut world, room) = three(0);
    // Simulate a takeover whose new replica does not ack.
    let state = world.nodes[0].slots.terms.get_mut(room.slot()).unwrap();
    state.as_owner_mut().unwrap().defer_until_committed(u64::MAX);
    let token = world.join(0, &room, Want::Nothing);
    world.pass(Duration::from_secs(6));
    let answer = world.nodes[0].answers.get(&token);
    assert!(matches!(answer, Some(Answer::Joined(Err(Refusal::Overloaded { .. })))), "{answer:?}");
}

#[test]
fn a_peer_that_restarts_without_members_receives_no_frame() {
    let (mut world, room) = with_room(2, 0, &[1]);
    world.cut(0, 1);
    world.nodes[1] = Node::new(1, Limits::default(), BTreeMap::new());
    world.view(&[0, 1]);
    world.connect(0, 1);
    world.publish_and_settle(0, &room, "x");
    assert_eq!(world.nodes[1].received_frames, 0);
}

#[test]
fn a_frame_after_a_gap_is_delivered_after_the_missing_frames() {
    let (mut world, room) = with_room(2, 0, &[1]);
    for n in 0..3 {
        world.publish(0, &room, &n.to_string());
        world.perform(0);
        if n == 1 {
            // A link never drops a single frame, but if it did, `prev` must reveal the gap.
            world.wires.get_mut(&(0, 1)).unwrap().pop_back();
        }
    }
    world.pass(Duration::from_millis(500));
    world.check();
    assert_eq!(world.live(1, &room), texts(0..3));
}

#[test]
fn a_duplicate_frame_is_delivered_once() {
    let (mut world, room) = with_room(2, 0, &[1]);
    world.publish(0, &room, "0");
    world.perform(0);
    let wire = world.wires.get_mut(&(0, 1)).unwrap();
    let frame = wire.back().unwrap().clone();
    wire.push_back(frame);
    world.publish_and_settle(0, &room, "1");
    world.check();
    assert_eq!(world.live(1, &room), texts(0..2));
}

#[test]
fn an_owner_with_a_full_store_refuses_local_and_remote_publishes() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    // The replica's disk has old frames to reconcile, so it is not in sync yet.
    world.nodes[1].slots.cx.disk = context::Disk::new(&[(room.slot(), 5)].into());
    world.nodes[1].slots.set_store_queue(1, 2);
    world.join(1, &room, Want::Nothing);
    let kept = world.publish_with(1, &room, "kept", 0, "id");
    world.settle();
    let position = world.published(1, kept);
    world.nodes[0].slots.set_storage(Err(Refusal::StorageFull));
    let tokens = [world.publish(0, &room, "local"), world.publish(1, &room, "remote")];
    let passing = world.publish_with(1, &room, "volatile", FLAG_VOLATILE, "");
    let again = world.publish_with(1, &room, "repeat", 0, "id");
    world.settle();
    assert_eq!(world.published(0, tokens[0]), Some(Err(Refusal::StorageFull)));
    assert_eq!(world.published(1, tokens[1]), Some(Err(Refusal::StorageFull)));
    assert!(matches!(world.published(1, passing), Some(Ok(_))), "a volatile message needs no storage");
    assert_eq!(world.published(1, again), position, "a duplicate gets its original reply");
    world.nodes[0].slots.set_storage(Ok(()));
    world.publish_and_settle(1, &room, "after");
    assert_eq!(world.live(1, &room), ["kept", "volatile", "after"]);
}

#[test]
fn a_refused_publish_is_refused_again_when_it_is_resent() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    world.nodes[0].slots.set_storage(Err(Refusal::StorageFull));
    let token = world.publish(1, &room, "x");
    world.perform(1);
    world.carry((1, 0));
    world.perform(0);
    // The refusal is lost with the link, and meanwhile the store has space again.
    world.cut(0, 1);
    world.nodes[0].slots.set_storage(Ok(()));
    world.connect(0, 1);
    world.settle();
    assert_eq!(world.published(1, token), Some(Err(Refusal::StorageFull)));
    assert_eq!(world.live(0, &room), Vec::<String>::new());
}

#[test]
fn rooms_stay_recoverable_after_a_clean_restart_while_their_history_is_retained() {
    let (mut world, room) = (World::new(1), RoomKey::new("/", "a"));
    let mut of_slot = (0..200_000).map(|name| RoomKey::new("/", &format!("b{name}")));
    let mut twin = || of_slot.find(|twin| twin.slot() == room.slot()).unwrap();
    let tokens = [world.publish(0, &room, "0"), world.publish(0, &room, "1")];
    world.publish_and_settle(0, &twin(), "later");
    let first = world.published(0, tokens[0]).unwrap().unwrap();
    let resume = world.nodes[0].slots.to_resume();
    let store = std::mem::take(&mut world.nodes[0].store);
    world.nodes[0] = Node { store, ..Node::new(0, Limits::default(), resume) };
    // A publish to another room of the same slot opens the slot.
    world.publish(0, &twin(), "elsewhere");
    world.pass(Duration::from_secs(40));
    let since = Want::Since { after: first.n, lineage: Some(first.lineage) };
    let history = world.joined(0, &room, since);
    assert_eq!((history.recovered, payloads(&history)), (Some(true), vec!["1".to_owned()]));
}

#[test]
fn the_room_of_a_whole_namespace_has_gaps_like_any_other() {
    let mut world = World::new(2);
    let namespace = (0..100).map(|name| RoomKey::new(&format!("/{name}"), ""));
    let table = Table::build(&[NodeId(0), NodeId(1)]);
    let room = namespace.into_iter().find(|room| table.owner(room.slot()) == Some(NodeId(1))).unwrap();
    world.join(0, &room, Want::Nothing);
    world.settle();
    world.cut(0, 1);
    world.view(&[0]);
    world.pass(Duration::from_secs(1));
    world.publish_with(0, &room, "to all", FLAG_VOLATILE, "");
    world.settle();
    assert_eq!(world.live(0, &room), ["to all"]);
    assert_eq!(world.gaps(0, &room), 1);
}

#[test]
fn nothing_overtakes_a_publish_that_found_the_lane_full() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    world.publish_and_settle(1, &room, "0");
    world.nodes[0].refuses = 1;
    // The lane drops the first publish. The second is sent before the origin learns of the drop, and the third
    // afterwards.
    let mut tokens = vec![world.publish(1, &room, "1"), world.publish(1, &room, "2")];
    world.settle();
    tokens.push(world.publish(1, &room, "3"));
    world.settle();
    assert_eq!(world.nodes[0].received_frames, 2, "publishes after a dropped frame must wait for the retry");
    world.pass(Duration::from_secs(1));
    assert_eq!(world.live(0, &room), texts(0..4));
    for token in tokens {
        assert!(matches!(world.published(1, token), Some(Ok(_))));
    }
}

#[test]
fn a_publish_held_by_a_suspended_owner_times_out() {
    let (mut world, room) = three(0);
    // Simulate an owner that is scanning its disk or merging into another epoch.
    let state = world.nodes[0].slots.terms.get_mut(room.slot()).unwrap();
    let owner_state = state.as_owner_mut().unwrap();
    *owner_state = std::mem::take(owner_state).into_new_epoch(None);
    let token = world.publish(0, &room, "x");
    world.pass(Duration::from_secs(6));
    let answer = world.published(0, token);
    assert!(matches!(answer, Some(Err(Refusal::Overloaded { .. }))), "{answer:?}");
}

#[test]
fn a_timed_out_publish_does_not_block_later_ones() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    world.nodes[0].refuses = usize::MAX;
    let lost = world.publish(1, &room, "lost");
    world.pass(Duration::from_millis(4_600));
    let late = world.publish(1, &room, "late");
    world.pass(Duration::from_millis(600));
    assert_eq!(world.published(1, lost), Some(Err(Refusal::Timeout)));
    world.nodes[0].refuses = 0;
    world.pass(Duration::from_secs(1));
    assert!(matches!(world.published(1, late), Some(Ok(_))));
    assert_eq!(world.live(0, &room), ["late"]);
}

#[test]
fn publishes_sent_before_a_link_failure_get_their_replies_after_it() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    let tokens = world.publish_numbers(1, &room, 0..3_000);
    world.flush(1, 0);
    world.perform(0);
    // All replies are lost.
    world.cut(0, 1);
    world.connect(0, 1);
    world.pass(Duration::from_secs(6));
    let mut answers: Vec<_> = tokens.iter().map(|token| world.published(1, *token).unwrap()).collect();
    let refused = answers.split_off(answers.iter().position(Result::is_err).unwrap());
    assert_eq!(world.live(0, &room), texts(0..u32::try_from(answers.len()).unwrap()));
    assert!(answers.len() >= 1_000 && refused.iter().all(|why| matches!(why, Err(Refusal::Overloaded { .. }))));
}

#[test]
fn a_publish_that_was_sent_and_got_no_reply_fails_with_timeout() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    let token = world.publish(1, &room, "x");
    world.perform(1);
    world.carry((1, 0));
    world.cut(0, 1);
    world.pass(Duration::from_secs(6));
    assert_eq!(world.published(1, token), Some(Err(Refusal::Timeout)));
}

/// The frames that a node sends now to any peer, without heartbeats.
fn sends(node: &mut Node) -> Vec<Bytes> {
    let outputs = std::iter::from_fn(|| node.slots.poll_output());
    let frames = outputs.filter_map(|output| if let Output::Send { frame, .. } = output { Some(frame) } else { None });
    frames.filter(|frame| *frame != Control::Beat.encode()).collect()
}

#[test]
fn pending_requests_are_resent_once_per_second() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.settle();
    world.publish(1, &room, "x");
    world.join(1, &room, Want::Nothing);
    let (now, now_ms) = (world.now, world.now_ms);
    let node = &mut world.nodes[1];
    let first = sends(node);
    assert_eq!(first.len(), 2);
    let mut sent_again = Vec::new();
    for tick in 1..=9 {
        let passed = tick * 250;
        node.slots.handle_timeout(now + Duration::from_millis(passed), now_ms + passed);
        sent_again.push(sends(node).len());
    }
    assert_eq!(sent_again, [0, 0, 0, 2, 0, 0, 0, 2, 0]);
}

#[test]
fn a_full_lane_resyncs_only_the_slots_of_that_lane() {
    let mut world = World::new(2);
    let rooms: Vec<RoomKey> = (0..40).map(|name| RoomKey::new("/", &name.to_string())).collect();
    for room in &rooms {
        world.join(1, room, Want::Nothing);
    }
    world.settle();
    let table = Table::build(&[NodeId(0), NodeId(1)]);
    let owned = |lane: Option<u8>| {
        let of_lane = rooms.iter().filter(|room| lane.is_none_or(|lane| lane_of(room.slot()) == lane));
        of_lane.filter(|room| table.owner(room.slot()) == Some(NodeId(0))).count()
    };
    let (now, now_ms) = (world.now + Duration::from_secs(2), world.now_ms + 2_000);
    world.nodes[0].slots.handle_send_failed(NodeId(1), 2, world.now);
    world.nodes[0].slots.handle_timeout(now, now_ms);
    let sent = sends(&mut world.nodes[0]);
    assert_eq!(sent[0], Control::Resync { shard: 0, of: 1, lane: 2 }.encode());
    let is_term = |frame: &Bytes| {
        let message = LaneMessage::decode(frame);
        matches!(message, Ok(LaneMessage::Control(Control::Slot { slot, .. })) if lane_of(slot) == 2)
    };
    assert!(sent[1..].iter().all(is_term), "terms may have been lost, too");
    world.nodes[1].slots.handle_frame(NodeId(0), &sent[0], now, now_ms).unwrap();
    let requested = sends(&mut world.nodes[1]).len();
    assert!(requested == owned(Some(2)) && requested < owned(None), "{requested} rooms were resubscribed");
}

#[test]
fn all_that_waits_for_a_lane_goes_out_with_the_next_retry() {
    let (mut world, room) = (World::new(2), room_of(0, 2));
    world.join(0, &room, Want::Nothing);
    world.nodes[0].refuses = usize::MAX;
    world.publish_numbers(1, &room, 0..50);
    world.settle();
    world.nodes[0].refuses = 0;
    world.pass(Duration::from_millis(300));
    assert_eq!(world.live(0, &room), texts(0..50));
}

#[test]
fn a_settled_join_times_out_before_the_command_that_caused_it() {
    let (mut world, room) = (World::new(3), room_of(0, 3));
    world.cut(0, 1);
    let (ordered, plain) = (world.join(1, &room, Want::Settled), world.join(1, &room, Want::Nothing));
    world.pass(Duration::from_millis(1_900));
    let answers = &world.nodes[1].answers;
    let answer = answers.get(&ordered);
    assert!(matches!(answer, Some(Answer::Joined(Err(Refusal::Overloaded { .. })))), "{answer:?}");
    assert!(!answers.contains_key(&plain), "a client's join has a longer timeout");
}

#[test]
fn only_a_settled_join_is_ordered_after_all_committed_frames() {
    for (want, later) in [(Want::Settled, vec![]), (Want::Nothing, vec!["x"])] {
        let (mut world, room) = with_room(3, 0, &[1, 2]);
        let replica = world.nodes[0].slots.terms.term(room.slot()).unwrap().triple.replica.unwrap().node.0;
        let far = 3 - replica;
        let token = world.publish(0, &room, "x");
        while world.published(0, token).is_none() {
            // Frames to the third node stay in flight.
            world.perform(0);
            world.perform(replica);
            world.carry((0, replica));
            world.carry((replica, 0));
        }
        world.join(far, &room, want);
        world.settle();
        assert_eq!(world.live(far, &room), later, "{want:?}");
    }
}

#[test]
fn a_stale_failed_fetch_does_not_break_a_subscription_that_has_caught_up() {
    let (mut world, room) = three(0);
    let replica = world.nodes[0].slots.term_report(room.slot()).term.unwrap().triple.replica.unwrap().node.0;
    let subscriber = 3 - replica;
    let before = world.live(subscriber, &room).len();
    world.cut(0, subscriber);
    world.publish_and_settle(0, &room, "missed");
    world.connect(0, subscriber);
    // The owner's subscription reply reveals a gap, and the request for the missing frames is lost.
    let lost = loop {
        world.perform(0);
        world.carry((0, subscriber));
        if let Some(read) = world.nodes[usize::from(subscriber)].slots.cx.outputs.remove_fetch() {
            break read;
        }
        world.perform(subscriber);
        world.carry((subscriber, 0));
    };
    // Resubscribe as after a full lane. This time the request gets a reply.
    let (now, now_ms) = (world.now, world.now_ms);
    let Slots { slots, terms, cx, .. } = &mut world.nodes[usize::from(subscriber)].slots;
    slots.resubscribe(NodeId(0), |slot| slot == room.slot(), |slot| terms.epoch_of(slot), now, cx);
    world.pass(Duration::from_secs(4));
    assert_eq!(world.live(subscriber, &room).len(), before + 1);
    world.nodes[usize::from(subscriber)].slots.handle_fetched(lost, None, now_ms);
    world.pass(Duration::from_secs(2));
    world.publish(0, &room, "next");
    world.pass(Duration::from_secs(2));
    world.check();
    assert_eq!(world.live(subscriber, &room)[before..], ["missed", "next"]);
}
