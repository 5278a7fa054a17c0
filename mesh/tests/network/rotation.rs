//! Cluster key rotation on running nodes: both keys work during the transition, a link is lost for at most one redial,
//! and the old key is refused afterwards.
//!
//! The tests use real handshakes, and frames flow between all pairs throughout a rotation.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use mesh::{ClusterKey, ClusterKeys, Config, NodeId, RefusalReason};

use crate::common::{self, Node, SetOnDrop, config, eventually, formed, key, three, wait};

fn new_key() -> ClusterKey {
    ClusterKey::from_bytes(b"the next cluster key, as long as it must be").unwrap()
}

fn both() -> ClusterKeys {
    ClusterKeys { current: new_key(), previous: Some(key()) }
}

fn rotate(node: &Node, keys: impl Into<ClusterKeys>) {
    common::runtime().block_on(node.mesh.rotate(keys.into())).unwrap();
}

/// Runs `work` while every node sends numbered frames to every other.
fn under_traffic(nodes: &[Node], work: impl FnOnce()) {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (from, node) in nodes.iter().enumerate() {
            let done = &done;
            scope.spawn(move || {
                for n in 0_u32.. {
                    if done.load(SeqCst) {
                        return;
                    }
                    for to in (0..nodes.len()).filter(|to| *to != from) {
                        // Sending fails while a link is being re-established, and frames in flight may be lost.
                        let _ = node.mesh.send(NodeId(u16::try_from(to).unwrap()), 0, n.to_be_bytes().to_vec().into());
                    }
                    std::thread::sleep(Duration::from_micros(500));
                }
            });
        }
        let _done = SetOnDrop(&done);
        work();
    });
}

/// Asserts that the frame numbers received from each peer increase strictly.
fn assert_in_order(nodes: &[Node]) {
    for node in nodes {
        let seen = node.seen();
        assert_eq!(seen.stray, 0);
        for frames in seen.frames.values() {
            assert!(frames.len() > 100 && frames.is_sorted_by(|before, after| before < after));
        }
    }
}

#[test]
fn three_nodes_change_their_key_one_after_another_under_traffic() {
    let (nodes, _) = three();
    let downs = || -> usize { nodes.iter().map(|node| node.links().iter().filter(|(.., up)| !up).count()).sum() };
    let flowing = |what: &str| {
        let arrived = |node: &Node| -> usize { (0..3).map(|from| node.received(from, 0)).sum() };
        let before: Vec<_> = nodes.iter().map(arrived).collect();
        eventually(what, || nodes.iter().zip(&before).all(|(node, before)| arrived(node) > before + 20));
    };
    under_traffic(&nodes, || {
        flowing("traffic before");
        rotate(&nodes[0], both());
        // A node with only the old key is accepted by nodes with both keys and by nodes with only the old one.
        let late = Node::join(3, 1, &[nodes[0].addr]);
        eventually("a node with the old key", || (0..3).all(|node| late.linked(node, 1)));
        eventually("the fourth node in every view", || nodes.iter().all(|node| node.members().len() == 4));
        drop(late);
        wait("the fourth node to leave every view", Duration::from_secs(6), || formed(&nodes));
        rotate(&nodes[1], both());
        rotate(&nodes[2], both());
        flowing("traffic with two keys");
        assert_eq!(downs(), 3, "only the fourth node's links closed; adding a key closes none");

        for (step, node) in nodes.iter().enumerate() {
            rotate(node, new_key());
            let took = wait("all links", Duration::from_millis(2_500), || formed(&nodes));
            eprintln!("node {step} dropped the old key: all links again after {took:?}");
            flowing("traffic after a key was dropped");
        }
        assert!((4..=9).contains(&downs()), "each of three links broke once, on both sides: {}", downs() - 3);
    });
    assert_in_order(&nodes);
    assert!(nodes.iter().all(|node| node.mesh.stats().renewals == 0 && node.members() == [0, 1, 2]));

    let left_behind = Node::join(3, 2, &[nodes[0].addr]);
    eventually("the old key to be refused, on both sides", || {
        left_behind.refused(RefusalReason::Key) > 0 && nodes[0].refused(RefusalReason::Key) > 0
    });
    assert!(left_behind.links().is_empty());
    let fresh = Node::start(Config { keys: new_key().into(), ..config(4, 1, &[nodes[0].addr]) });
    eventually("a node with the new key", || (0..3).all(|node| fresh.linked(node, 1)));
}

#[test]
fn a_link_made_with_a_dropped_key_does_not_outlive_it() {
    let nodes = [Node::join(0, 1, &[]), Node::join(1, 1, &[])];
    let third = Node::join(2, 1, &[nodes[0].addr]);
    eventually("a link", || third.linked(0, 1));
    // Node 0 drops the old key immediately; node 2 still has only the old one.
    rotate(&nodes[0], new_key());
    wait("the link to end", Duration::from_secs(3), || !third.linked(0, 1) && !nodes[0].linked(2, 1));
    assert_eq!(nodes[0].mesh.send(NodeId(2), 0, Bytes::new()), Err(mesh::SendError::NoLink));
    rotate(&third, both());
    wait("the link with the new key", Duration::from_secs(5), || third.linked(0, 1) && nodes[0].linked(2, 1));
}
