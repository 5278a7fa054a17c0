//! Tests of the membership guarantees, in the simulator and on a single state machine.
//!
//! An assertion that runs with several seeds reports the seed that failed.

use std::time::Duration;

use super::{World, all_nodes, identity, scenario::Kind, seconds};
use crate::{
    MemberState, NodeId, Timings,
    membership::{MAX_PACKET, Member, Membership, Output},
    rng::SplitMix,
    wire::control::encode_roster,
};

/// A cluster whose nodes have found each other within five seconds.
#[track_caller]
fn formed(count: u16, loss_percent: u64, seed: u64) -> World {
    let (mut world, all) = (World::new(count, loss_percent, seed), all_nodes(count));
    assert!(world.wait(seconds(5), |world| world.agree(&all)).is_some(), "{count} nodes, seed {seed}");
    world
}

#[test]
fn a_cluster_forms_within_seconds_even_with_loss() {
    for (count, loss, seed) in [(10, 0, 1), (10, 5, 2), (50, 0, 3), (50, 5, 4)] {
        let mut world = World::new(count, loss, seed);
        let all = all_nodes(count);
        let took = world.wait(seconds(3), |world| world.agree(&all));
        assert!(took.is_some(), "{count} nodes, {loss} % loss, seed {seed}");
    }
}

#[test]
fn a_crash_is_detected_by_all_nodes_within_five_seconds() {
    for (count, loss, seed) in [(3_u16, 0, 1), (3, 5, 2), (10, 0, 3), (10, 5, 4), (10, 0, 5)] {
        let mut world = formed(count, loss, seed);
        world.pass(seconds(2));
        world.kill(count / 2);
        let failed = |world: &World| world.nodes.values().map(|node| node.membership.probes_failed()).sum::<u64>();
        let before = failed(&world);
        let left: Vec<u16> = (0..count).filter(|node| *node != count / 2).collect();
        let took = world.wait(seconds(5), |world| world.agree(&left));
        assert!(took.is_some(), "{count} nodes, {loss} % loss, seed {seed}");
        assert!(failed(&world) > before, "{count} nodes, {loss} % loss, seed {seed}: no probe failed");
    }
}

#[test]
fn a_killed_node_is_noticed_in_a_cluster_of_fifty() {
    let mut world = formed(50, 5, 1);
    world.kill(20);
    let left: Vec<u16> = (0..50).filter(|node| *node != 20).collect();
    assert!(world.wait(seconds(8), |world| world.agree(&left)).is_some());
}

#[test]
fn packet_loss_alone_removes_no_node_from_the_ring() {
    for seed in 1..4 {
        let mut world = formed(20, 5, seed);
        let all = all_nodes(20);
        let lost = world.wait(seconds(60), |world| !world.agree(&all));
        assert_eq!(lost, None, "seed {seed}");
    }
}

#[test]
fn a_stalled_node_declares_no_peer_down_when_it_resumes() {
    for seed in 1..6 {
        let mut world = formed(5, 0, seed);
        // The pause is shorter than the suspicion time, so the paused node is not declared down either.
        world.pause(2, Duration::from_millis(1400));
        let changed = world.wait(seconds(10), |world| !world.agree(&[0, 1, 2, 3, 4]));
        assert_eq!(changed, None, "seed {seed}");
    }
}

#[test]
fn a_node_that_was_declared_down_rejoins_with_the_same_generation() {
    for seed in 1..4 {
        let mut world = formed(4, 0, seed);
        world.pause(3, seconds(6));
        let out = world.wait(seconds(6), |world| (0..3).all(|node| world.owners(node) == [0, 1, 2]));
        assert!(out.is_some(), "seed {seed}");
        assert!(world.wait(seconds(15), |world| world.agree(&[0, 1, 2, 3])).is_some(), "seed {seed}");
        let back = &world.nodes[&0].membership.view().members[3];
        assert_eq!((back.node, back.generation), (NodeId(3), 1), "seed {seed}");
    }
}

#[test]
fn a_restarted_node_is_one_entry_with_its_new_generation() {
    let mut world = formed(5, 0, 1);
    world.kill(3);
    world.pass(Duration::from_millis(200));
    world.start(3, 2);
    let renewed = |world: &World| {
        world.agree(&[0, 1, 2, 3, 4])
            && world.nodes.values().all(|node| node.membership.view().members[3].generation == 2)
    };
    assert!(world.wait(seconds(3), renewed).is_some());
    assert!(world.nodes.values().all(|node| node.membership.view().outside.is_empty()));
}

#[test]
fn both_sides_of_a_partition_keep_serving_and_merge_afterwards() {
    for seed in 1..4 {
        let mut world = formed(6, 0, seed);
        world.split(&[3, 4, 5].into(), 6);
        let apart = |world: &World| {
            (0..3).all(|node| world.owners(node) == [0, 1, 2]) && (3..6).all(|node| world.owners(node) == [3, 4, 5])
        };
        assert!(world.wait(seconds(15), apart).is_some(), "seed {seed}");
        world.heal();
        assert!(world.wait(seconds(30), |world| world.agree(&[0, 1, 2, 3, 4, 5])).is_some(), "seed {seed}");
    }
}

#[test]
fn a_node_that_returns_removes_no_other_from_the_views_of_the_rest() {
    for (seed, count) in (0..40).zip([4, 12].into_iter().cycle()) {
        let (mut world, away) = (formed(count, 0, seed), count - 1);
        world.split(&[away].into(), count);
        world.pass(seconds(45));
        world.heal();
        let lacks_one = |world: &World| (0..away).any(|node| !world.owners(node).starts_with(&all_nodes(away)));
        assert_eq!(world.wait(seconds(20), lacks_one), None, "seed {seed}");
        assert!(world.agree(&all_nodes(count)), "seed {seed}");
    }
}

#[test]
fn a_draining_node_owns_nothing_and_a_leaving_one_is_gone_at_once() {
    let mut world = formed(5, 0, 1);
    world.update(4, |membership, now| membership.handle_drain(now));
    assert!(world.wait(seconds(2), |world| world.agree(&[0, 1, 2, 3])).is_some());
    world.pass(seconds(3));
    assert!(world.agree(&[0, 1, 2, 3]));
    assert!(world.nodes.values().all(|node| node.membership.view().outside[0].state == MemberState::Draining));

    world.update(4, |membership, now| membership.handle_leave(now));
    world.pass(Duration::from_millis(20));
    world.kill(4);
    let gone =
        |world: &World| world.nodes.values().all(|node| node.membership.view().outside[0].state == MemberState::Down);
    assert!(world.wait(seconds(1), gone).is_some());
}

#[test]
fn the_first_view_has_only_the_local_node_and_versions_rise_by_one() {
    let now = crate::clock::now();
    let mut membership = Membership::new(identity(7, 1), "", &Timings::default(), 1, now);
    let Some(Output::View(view)) = membership.poll_output() else { panic!("no view") };
    assert_eq!((view.version, view.members.len(), view.table.owner(0)), (1, 1, Some(NodeId(7))));
    membership.handle_link_up(identity(3, 1), now);
    membership.handle_timeout(now + Timings::default().settle);
    let views: Vec<_> = std::iter::from_fn(|| membership.poll_output())
        .filter_map(
            |output| if let Output::View(view) = output { Some((view.version, view.members.len())) } else { None },
        )
        .collect();
    assert_eq!(views, [(2, 2)]);
}

#[test]
fn a_burst_of_changes_makes_one_view() {
    let start = crate::clock::now();
    let mut membership = Membership::new(identity(0, 1), "", &Timings::default(), 1, start);
    let mut views = 0;
    for n in 0..100_u16 {
        let now = start + Duration::from_millis(10) * u32::from(n);
        if n < 50 {
            membership.handle_link_up(identity(n + 1, 1), now);
        }
        membership.handle_timeout(now);
        let outputs = std::iter::from_fn(|| membership.poll_output());
        views += outputs.filter(|output| matches!(output, Output::View(view) if view.version > 1)).count();
    }
    assert_eq!((views, membership.view().members.len()), (1, 51));
}

#[test]
fn a_process_rejoins_each_time_it_is_declared_down() {
    let now = crate::clock::now();
    let mut membership = Membership::new(identity(0, 1), "", &Timings::default(), 1, now);
    membership.handle_link_up(identity(1, 1), now);
    for edition in 1..20 {
        let dead = Member::down(membership.identity().clone());
        membership.handle_roster(encode_roster([dead].iter()), now).unwrap();
        assert_eq!((membership.identity().generation, membership.identity().edition), (1, edition));
    }
    let gave_up = std::iter::from_fn(|| membership.poll_output());
    assert_eq!(gave_up.filter(|output| matches!(output, Output::StartedTwice { .. })).count(), 0);
}

#[test]
fn a_process_stops_on_an_unknown_edition_of_itself() {
    let now = crate::clock::now();
    let mut membership = Membership::new(identity(0, 1), "", &Timings::default(), 1, now);
    let twin = Member::alive(identity(0, 1).next_edition());
    membership.handle_roster(encode_roster([twin].iter()), now).unwrap();
    let mut outputs = std::iter::from_fn(|| membership.poll_output());
    assert!(outputs.any(|output| matches!(output, Output::StartedTwice { edition: 1 })));
}

#[test]
fn hostile_packets_change_nothing() {
    let now = crate::clock::now();
    let mut membership = Membership::new(identity(0, 1), "", &Timings::default(), 1, now);
    membership.handle_link_up(identity(1, 1), now);
    let mut rng = SplitMix::new(9);
    for _ in 0..2000 {
        let size = usize::try_from(rng.below(200)).unwrap();
        let packet: Vec<u8> = (0..size).map(|_| rng.next().to_le_bytes()[0]).collect();
        assert!(membership.handle_packet(&packet, now).is_err());
        let _ = membership.handle_roster(packet.into(), now);
    }
    assert!(membership.handle_packet(&vec![0; MAX_PACKET + 1], now).is_err());
    assert_eq!(membership.peers().filter(|peer| peer.state() != foca::State::Down).count(), 1);
}

#[test]
fn a_learned_address_reaches_everyone_under_the_same_generation() {
    let mut world = formed(5, 0, 1);
    let ip = "10.9.9.9".parse().unwrap();
    world.update(2, |membership, now| membership.handle_address(ip, now));
    let known = |world: &World| {
        world.agree(&[0, 1, 2, 3, 4])
            && world.nodes.values().all(|node| {
                let member = &node.membership.view().members[2];
                (member.addr.ip(), member.generation) == (ip, 1)
            })
    };
    assert!(world.wait(seconds(3), known).is_some());
}

#[test]
fn equal_seeds_give_equal_traces() {
    let trace = |seed| Kind::Chaos.run(4, seed).unwrap().trace;
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}

#[test]
fn every_kind_of_scenario_passes() {
    let scenarios = [(Kind::Loss(30), 4), (Kind::Chaos, 5), (Kind::Blink, 2), (Kind::Starved, 3), (Kind::Islands, 6)];
    for (kind, nodes) in scenarios {
        if let Err(why) = kind.run(nodes, 1) {
            panic!("{} of {nodes} nodes: {why}", kind.name());
        }
    }
}

#[test]
fn zones_reach_nodes_without_a_link_and_apply_only_while_every_member_has_one() {
    let mut now = crate::clock::now();
    let start =
        move |node, generation, zone| Membership::new(identity(node, generation), zone, &Timings::default(), 1, now);
    let mut nodes = [start(0, 1, "a"), start(1, 1, "a"), start(2, 1, "b"), start(3, 1, "c")];
    assert!(nodes[2].roster().ends_with(b"\0\x02\0\0\0\0\0\0\0\x01\x01b"));
    for (generation, zone) in [(1, "c"), (2, ""), (3, "d")] {
        nodes[3] = start(3, generation, zone);
        for (from, to) in [(3, 2), (2, 1), (1, 0), (0, 1), (1, 2), (2, 3)] {
            let roster = nodes[from].roster();
            assert!(nodes[to].handle_roster(roster.slice(..roster.len() - 1), now).is_err());
            nodes[to].handle_roster(roster, now).unwrap();
        }
        now += Timings::default().settle;
        nodes.iter_mut().for_each(|node| node.handle_timeout(now));
        let table = nodes[0].view().table.clone();
        assert!(nodes.iter().all(|node| node.view().table == table));
        assert_eq!(table.zone(NodeId(3)).unwrap_or_default(), zone);
        assert_eq!(table.share_zone(NodeId(0), NodeId(1)), !zone.is_empty());
    }
}

#[test]
fn a_node_without_membership_updates_has_no_gossip_timer() {
    let mut world = formed(3, 0, 1);
    world.pass(seconds(10));
    assert!(world.nodes.values().all(|node| node.membership.idle_gossip.is_some()));
    world.update(0, Membership::handle_drain);
    assert!(world.nodes[&0].membership.idle_gossip.is_none());
}
