//! Tests of the decisions to move clients.

use super::{
    super::plan::{MemberLoad, plan},
    *,
};
use crate::api::MemberState;

fn calm(connections: u64) -> LoadReport {
    LoadReport { connections, sessions: connections, ready_s: 100, evens: true, is_calm: true, ..LoadReport::default() }
}

fn overloaded(connections: u64, motive: Motive) -> LoadReport {
    LoadReport { is_calm: false, overload: Some(motive), behind_s: 30, is_growing: true, ..calm(connections) }
}

fn decide(decide: fn(&[LoadReport], &Plan) -> Decision, nodes: &[LoadReport]) -> Decision {
    let load = |it: &LoadReport| MemberLoad {
        name: String::new(),
        state: MemberState::Alive,
        connections: Some(it.connections),
    };
    decide(nodes, &plan(&nodes.iter().map(load).collect::<Vec<_>>(), None).unwrap())
}

/// Unwraps a decision to rebalance into each node's disconnect limit and the coordinator's index.
fn moved(decision: Decision) -> (Vec<u64>, usize) {
    let Decision::Move(Move { plan, leader, .. }) = decision else { panic!("{decision:?}") };
    (plan.limits, leader)
}

#[test]
fn a_backlog_moves_two_thirds_of_the_clients_of_its_node_and_no_others() {
    let behind = LoadReport { overload: None, ..overloaded(90, Motive::Wait) };
    let nodes = [behind, overloaded(40, Motive::Backlog), calm(90), calm(0)];
    assert_eq!(moved(decide(for_overload, &nodes)), (vec![0, 27, 0, 0], 1));
}

#[test]
fn a_sustained_queueing_delay_moves_the_clients_above_the_mean_or_else_a_third_of_them_once() {
    let busy = overloaded(60, Motive::Wait);
    let nodes = [busy.clone(), busy.clone(), calm(60), calm(0), calm(0), calm(0)];
    assert_eq!(moved(decide(for_overload, &nodes)), (vec![40, 40, 0, 0, 0, 0], 0));
    assert_eq!(moved(decide(for_overload, &[calm(60), busy.clone()])), (vec![0, 20], 1));
    let returning = LoadReport { sessions: 30, relieved_s: Some(5), ..busy };
    assert_eq!(decide(for_overload, &[calm(20), returning]), Decision::Stay);
    for other in [LoadReport { relieved_s: Some(15), ..busy }, LoadReport { is_growing: false, ..busy }] {
        assert_eq!(decide(for_overload, &[calm(60), other]), Decision::Stay);
    }
}

#[test]
fn by_default_a_queueing_delay_moves_clients_only_if_all_nodes_confirm_that_the_cluster_has_grown() {
    let busy = LoadReport { evens: false, ..overloaded(60, Motive::Wait) };
    let nodes = |former_size| [busy.clone(), LoadReport { former_size, ..calm(30) }, calm(0)];
    assert_eq!(moved(decide(for_overload, &nodes(2))), (vec![40, 0, 0], 0));
    assert_eq!(decide(for_overload, &nodes(3)), Decision::Stay);
}

#[test]
fn nothing_moves_without_a_node_with_spare_capacity_or_during_a_rollout() {
    let others = [
        overloaded(40, Motive::Backlog),
        LoadReport { is_calm: false, ..calm(0) },
        LoadReport { ready_s: 0, ..calm(0) },
        LoadReport { ready_s: NOTICED_S, ..calm(0) },
        LoadReport { departure_s: Some(STABLE_S - 1), ..calm(0) },
        LoadReport { is_paused: true, ..calm(0) },
    ];
    for other in others {
        let nodes = [overloaded(40, Motive::Backlog), other];
        assert_eq!(decide(for_overload, &nodes), Decision::Later, "{nodes:?}");
    }
}

#[test]
fn an_overload_soon_after_a_rebalance_moves_only_the_clients_above_the_mean() {
    let relieved = |ago, connections| LoadReport { relieved_s: Some(ago), ..calm(connections) };
    let second = |connections| overloaded(connections, Motive::Backlog);
    assert_eq!(moved(decide(for_overload, &[relieved(40, 20), second(60)])), (vec![0, 26], 1));
    assert_eq!(decide(for_overload, &[relieved(40, 40), second(40)]), Decision::Stay);
    // The second node's overload began before the first node's rebalance, or long after it, so it is not a result of
    // that rebalance.
    for ago in [20, 30 + FOLLOWS_S] {
        assert_eq!(moved(decide(for_overload, &[relieved(ago, 40), second(40)])).0, [0, 27]);
    }
}

#[test]
fn new_nodes_get_their_share_unless_chance_explains_the_difference() {
    assert_eq!(moved(decide(for_new_nodes, &[0, 109, 131].map(calm))), (vec![0, 29, 51], 0));
    for even in [[38, 30, 22], [11_000, 10_000, 9_000], [4, 2, 0]] {
        assert_eq!(decide(for_new_nodes, &even.map(calm)), Decision::Stay, "{even:?}");
    }
}

#[test]
fn evening_out_connections_needs_a_stable_minute_and_the_setting_on_every_node() {
    let with = |other| decide(for_new_nodes, &[calm(100), other]);
    assert_eq!(with(LoadReport { ready_s: STABLE_S - 1, ..calm(0) }), Decision::Later);
    assert_eq!(with(LoadReport { behind_s: 1, ..calm(0) }), Decision::Later);
    assert_eq!(with(LoadReport { evens: false, ..calm(0) }), Decision::Stay);
}

#[test]
fn a_node_that_a_rebalance_has_overloaded_disconnects_the_clients_that_it_gained() {
    let relieved = |ago| LoadReport { relieved_s: Some(ago), is_calm: false, behind_s: 90, ..calm(10) };
    let full = LoadReport { is_calm: false, is_rising: true, gained: 40, ..calm(40) };
    let with = |ago, full| decide(for_overload, &[calm(10), relieved(ago), full]);
    assert_eq!(moved(with(10, full.clone())), (vec![0, 0, 20], 1));
    assert_eq!(moved(with(10, LoadReport { gained: 5, ..full })).0, [0, 0, 5]);
    assert_eq!(moved(with(10, LoadReport { evens: false, behind_s: 1, ..full })).0, [0, 0, 20]);
    assert_eq!(with(OVERSHOOT_S, full.clone()), Decision::Stay);
    let others = [
        LoadReport { is_rising: false, ..full },
        LoadReport { gained: 0, ..full },
        LoadReport { behind_s: 10, ..full },
        LoadReport { evens: false, ..full },
        LoadReport { connections: 10, sessions: 10, ..full },
    ];
    for other in others {
        assert_eq!(with(10, other.clone()), Decision::Stay, "{other:?}");
    }
}
