//! Three real meshes on loopback: cluster formation, frame delivery, node failure and rejoin, and authentication.
//!
//! The tests use real sockets, real certificates and default timings.

use std::{
    net::SocketAddr,
    sync::atomic::Ordering::SeqCst,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{ClusterKey, Config, LANES, MemberState, NodeId, RefusalReason, RequestError, RunError, SendError};

use crate::common::{self, Node, config, eventually, formed, pairs, three, wait};

const FRAMES: u32 = 10_000;

/// Frame `n` of a lane: its number, then padding of varying size.
fn frame(n: u32) -> Bytes {
    let mut frame = n.to_be_bytes().to_vec();
    frame.resize(4 + usize::try_from(n % 300).unwrap(), 0xa5);
    frame.into()
}

/// Sends a frame, retrying while the lane is full.
fn send(node: &Node, to: u16, lane: u8, frame: &Bytes) {
    eventually("room in a lane", || match node.mesh.send(NodeId(to), lane, frame.clone()) {
        Ok(()) => true,
        Err(SendError::Full) => false,
        Err(error) => panic!("{error}"),
    });
}

#[test]
fn three_nodes_find_each_other_within_three_seconds() {
    let (nodes, took) = three();
    eprintln!("cluster of three formed in {took:?}");
    assert!(took < Duration::from_secs(3), "{took:?}");
    for node in &nodes {
        let view = node.mesh.view();
        assert_eq!(
            view.members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>(),
            ["gw-0", "gw-1", "gw-2"]
        );
        assert!(*view.table == *nodes[0].mesh.view().table);
        assert_eq!(node.seen().views[0].len(), 1, "the first view contains only the local node");
    }
}

#[test]
fn ten_thousand_frames_per_pair_and_lane_arrive_once_and_in_order() {
    let (nodes, _) = three();
    let start = Instant::now();
    std::thread::scope(|scope| {
        for (from, node) in nodes.iter().enumerate() {
            scope.spawn(move || {
                for n in 0..FRAMES {
                    for to in (0..3_u16).filter(|to| usize::from(*to) != from) {
                        for lane in 0..LANES {
                            send(node, to, lane, &frame(n));
                        }
                    }
                }
            });
        }
    });
    wait("all frames", Duration::from_secs(60), || {
        pairs().all(|(from, to)| (0..LANES).all(|lane| nodes[usize::from(to)].received(from, lane) >= FRAMES as usize))
    });
    let took = start.elapsed();
    eprintln!("{} frames in {took:?}", 6 * u32::from(LANES) * FRAMES);
    for (from, to) in pairs() {
        let seen = nodes[usize::from(to)].seen();
        assert_eq!(seen.stray, 0);
        for lane in 0..LANES {
            let frames = &seen.frames[&(from, lane)];
            assert_eq!(frames.len(), FRAMES as usize, "from {from} to {to} in lane {lane}");
            assert!(frames.iter().zip(0..).all(|(got, n)| *got == frame(n)), "from {from} to {to} in lane {lane}");
        }
    }
}

#[test]
fn a_stopped_node_is_detected_and_rejoins_with_a_higher_generation() {
    let (mut nodes, _) = three();
    let seeds = [nodes[0].addr];
    let last = std::mem::replace(&mut nodes[2], Node::join(9, 1, &[]));
    let start = Instant::now();
    drop(last);
    wait("links down", Duration::from_secs(3), || nodes[..2].iter().all(|node| !node.linked(2, 1)));
    eprintln!("links down {:?} after the stop began", start.elapsed());
    let took = wait("views of two", Duration::from_secs(6), || nodes[..2].iter().all(|node| node.members() == [0, 1]));
    eprintln!("view of two after {took:?}");
    assert!(nodes[0].mesh.view().outside.iter().any(|member| member.node == NodeId(2)));

    nodes[2] = Node::join(2, 2, &seeds);
    let took = wait("views of three and links", Duration::from_secs(6), || {
        formed(&nodes) && nodes[..2].iter().all(|node| node.linked(2, 2))
    });
    eprintln!("view of three after {took:?}");
    for node in &nodes[..2] {
        let links: Vec<_> = node.links().into_iter().filter(|(peer, ..)| *peer == 2).collect();
        assert_eq!(links, [(2, 1, true), (2, 1, false), (2, 2, true)]);
    }
}

#[test]
fn a_node_that_leaves_is_gone_from_every_view_without_a_timeout() {
    // With these timings, only the announcement can end the links and the membership within the waits below.
    let start = |node: u16, seeds: &[SocketAddr]| {
        let mut settings = config(node, 1, seeds);
        settings.timings.suspicion = Duration::from_secs(60);
        settings.timings.idle = Duration::from_secs(60);
        Node::start(settings)
    };
    let first = start(0, &[]);
    let seeds = [first.addr];
    let nodes = [first, start(1, &seeds), start(2, &seeds)];
    eventually("three nodes to form a cluster", || formed(&nodes));
    let runtime = common::runtime();
    runtime.block_on(nodes[1].mesh.drain());
    eventually("the draining node to own nothing", || nodes.iter().all(|node| node.members() == [0, 2]));
    assert!(nodes[0].linked(1, 1), "a draining node stays linked");
    runtime.block_on(nodes[1].mesh.leave());
    eventually("links to end", || [0, 2].iter().all(|node: &usize| !nodes[*node].linked(1, 1)));
    assert_eq!(nodes[1].mesh.send(NodeId(0), 0, Bytes::new()), Err(SendError::NoLink));
    let gone = |node: &Node| node.mesh.view().outside.iter().any(|member| member.state == MemberState::Down);
    eventually("the other nodes to see the leave", || gone(&nodes[0]) && gone(&nodes[2]));
}

/// Blocks the mesh thread of `node` in its next call of `Handler::ready`, triggered by a frame from `by`.
fn freeze(node: &Node, by: &Node) {
    node.recorder.frozen.store(true, SeqCst);
    send(by, 2, 0, &frame(0));
    eventually("the frame to arrive", || node.received(0, 0) > 0);
}

#[test]
fn an_undetected_restart_replaces_the_link_with_down_then_up() {
    let ([first, second, mut old], _) = three();
    freeze(&old, &first);
    let start = Instant::now();
    let again = Node::join(2, 7, &[first.addr]);
    wait("links to the new process", Duration::from_secs(5), || first.linked(2, 7) && second.linked(2, 7));
    eprintln!("a restarted node was linked after {:?}", start.elapsed());
    for node in [&first, &second] {
        let links: Vec<_> = node.links().into_iter().filter(|(peer, ..)| *peer == 2).collect();
        assert_eq!(links, [(2, 1, true), (2, 1, false), (2, 7, true)]);
    }
    eventually("a view with the new process", || {
        [&first, &second, &again].iter().all(|node| {
            node.members() == [0, 1, 2] && node.mesh.view().members.iter().any(|member| member.generation == 7)
        })
    });
    // The old process resumes, and learns that it was replaced from a closed link or from gossip.
    old.recorder.frozen.store(false, SeqCst);
    let end = old.ended(Duration::from_secs(10)).unwrap_err();
    let RunError::Superseded { node: NodeId(2), reason } = &end else { panic!("{end}") };
    eprintln!("{end}");
    assert!(reason.contains(&old.addr.to_string()) && reason.contains(&again.addr.to_string()), "{reason}");
    assert!(first.linked(2, 7) && second.linked(2, 7));
}

#[test]
fn a_second_process_of_a_running_node_stops_without_disturbing_the_cluster() {
    let (nodes, _) = three();
    let before: Vec<_> = nodes.iter().map(Node::links).collect();
    // Start the duplicate repeatedly, as a supervisor would.
    for generation in 7..10 {
        let mut twin = Node::join(2, generation, &[nodes[0].addr, nodes[1].addr]);
        let end = twin.ended(Duration::from_secs(10)).unwrap_err();
        let RunError::Twin { node: NodeId(2), reason } = &end else { panic!("{end}") };
        assert!(reason.contains(&nodes[2].addr.to_string()) && reason.contains(&twin.addr.to_string()), "{reason}");
        assert!(twin.links().is_empty(), "the duplicate never got a link");
        eprintln!("{end}");
    }
    // The duplicate stops at the first refusal from either seed.
    let refusals = || nodes[..2].iter().map(|node| node.refused(RefusalReason::Twin)).sum::<u64>();
    eventually("three refusals to be counted", || refusals() >= 3);
    assert_eq!(nodes.iter().map(Node::links).collect::<Vec<_>>(), before);
    assert!(nodes.iter().all(|node| node.members() == [0, 1, 2]));
}

#[test]
fn the_earlier_of_two_connected_processes_of_a_node_survives() {
    let first = Node::join(2, 1, &[]);
    let mut twin = Node::join(2, 7, &[first.addr]);
    let end = twin.ended(Duration::from_secs(10)).unwrap_err();
    assert!(matches!(end, RunError::Twin { .. }), "{end}");
    let third = Node::join(0, 1, &[first.addr]);
    eventually("the first process to keep running", || third.linked(2, 1) && first.linked(0, 1));
}

#[test]
fn a_node_with_another_cluster_key_is_refused() {
    let first = Node::join(0, 1, &[]);
    let key = ClusterKey::from_bytes(b"another cluster key, also long enough....").unwrap();
    let stranger = Node::start(Config { keys: key.into(), ..config(1, 1, &[first.addr]) });
    eventually("a failed dial", || stranger.mesh.stats().dials_failed > 0);
    eventually("a failed accept", || first.mesh.stats().accepts_failed > 0);
    eventually("a refusal on each side", || {
        [&first, &stranger].iter().all(|node| node.refused(RefusalReason::Key) > 0)
    });
    assert!(first.links().is_empty() && stranger.links().is_empty());
    assert_eq!((first.members(), stranger.members()), (vec![0], vec![1]));
}

#[test]
fn requests_are_answered_refused_or_time_out() {
    let (nodes, _) = three();
    let request = |to, body: &'static [u8]| nodes[0].request(to, body, Duration::from_secs(5));
    assert_eq!(request(1, b"echo 1"), Ok(Bytes::from_static(b"echo 1")));
    assert_eq!(request(2, b"echo 2"), Ok(Bytes::from_static(b"echo 2")));
    assert_eq!(request(2, b"large").map(|reply| reply.len()), Ok(common::LARGE_REPLY_BYTES));
    assert_eq!(request(2, b"other"), Err(RequestError::Refused));
    assert_eq!(request(7, b"echo"), Err(RequestError::NoLink));
    assert_eq!(request(0, b"echo"), Err(RequestError::NoLink));
    let large = vec![0; mesh::MAX_REQUEST + 1];
    assert_eq!(nodes[0].request(1, large, Duration::from_secs(5)), Err(RequestError::TooLarge));
    assert_eq!(nodes[0].request(1, "keep", Duration::from_millis(100)), Err(RequestError::Timeout));
}

#[test]
fn a_request_ends_when_its_link_does() {
    let (mut nodes, _) = three();
    let runtime = common::runtime();
    let pending = nodes[0].mesh.request(NodeId(2), Bytes::from_static(b"keep"), Duration::from_secs(60));
    eventually("the request to arrive", || nodes[2].seen().kept.len() == 1);
    drop(std::mem::replace(&mut nodes[2], Node::join(9, 1, &[])));
    assert_eq!(runtime.block_on(pending), Err(RequestError::LinkLost));
}

#[test]
fn a_frozen_node_is_declared_down_and_rejoins_when_it_resumes() {
    let (nodes, _) = three();
    let frozen = &nodes[2].recorder.frozen;
    frozen.store(true, SeqCst);
    send(&nodes[0], 2, 0, &frame(0));
    let took = wait("views of two", Duration::from_secs(6), || nodes[..2].iter().all(|node| node.members() == [0, 1]));
    eprintln!("frozen node out of the views after {took:?}");
    let took = wait("links down", Duration::from_secs(6), || nodes[..2].iter().all(|node| !node.linked(2, 1)));
    eprintln!("links to it down after another {took:?}");
    frozen.store(false, SeqCst);
    let took = wait("views of three and links", Duration::from_secs(15), || formed(&nodes));
    eprintln!("rejoined after {took:?}");
    assert!(nodes.iter().all(|node| node.mesh.view().members.iter().all(|member| member.generation == 1)));
}

#[test]
fn a_slow_receiver_makes_the_sender_full_and_loses_nothing() {
    let (nodes, _) = three();
    let held = &nodes[1].recorder.held;
    held.store(u8::MAX, SeqCst);
    let chunk = |n: u32| Bytes::from([&n.to_be_bytes()[..], &[0; 16 << 10]].concat());
    let mut sent = 0;
    // The bound covers the lane, QUIC's send buffer, the windows, and data read before the lane was held.
    let most = (mesh::LANE_HARD_BYTES + (8 << 20)) / (16 << 10);
    wait("the sender to be full for a second", Duration::from_secs(20), || {
        while nodes[0].mesh.send(NodeId(1), 2, chunk(sent)).is_ok() {
            sent += 1;
            assert!((sent as usize) < most, "a held receiver was sent {sent} frames");
        }
        std::thread::sleep(Duration::from_millis(1000));
        let full = nodes[0].mesh.send(NodeId(1), 2, chunk(sent)) == Err(SendError::Full);
        sent += u32::from(!full);
        full
    });
    assert!(nodes[0].mesh.links().iter().all(|link| link.lanes[2].queued_bytes <= mesh::LANE_HARD_BYTES));
    // Other peers are not affected.
    send(&nodes[0], 2, 2, &frame(0));
    eventually("a frame to the third", || nodes[2].received(0, 2) == 1);
    held.store(0, SeqCst);
    eventually("all frames", || nodes[1].received(0, 2) >= sent as usize);
    let seen = nodes[1].seen();
    assert!(seen.frames[&(0, 2)].iter().zip(0_u32..).take(sent as usize).all(|(got, n)| got[..4] == n.to_be_bytes()));
}

#[test]
fn a_receiver_that_holds_every_lane_still_replies_to_requests_and_stays_a_member() {
    let (nodes, _) = three();
    nodes[1].recorder.held.store(u8::MAX, SeqCst);
    let chunk = Bytes::from(vec![0; 16 << 10]);
    for lane in 0..LANES {
        eventually("a full lane", || {
            while nodes[0].mesh.send(NodeId(1), lane, chunk.clone()).is_ok() {}
            std::thread::sleep(Duration::from_millis(200));
            nodes[0].mesh.send(NodeId(1), lane, chunk.clone()) == Err(SendError::Full)
        });
    }
    let large = Bytes::from([&b"echo"[..], &vec![1; 512 << 10]].concat());
    for _ in 0..4 {
        assert_eq!(nodes[0].request(1, large.clone(), Duration::from_secs(5)), Ok(large.clone()));
    }
    assert!(nodes.iter().all(|node| node.members() == [0, 1, 2]));
}

/// Asserts that every node has had exactly one link to every other, and that it is still up.
fn assert_one_unbroken_link_per_pair(nodes: &[Node]) {
    // Give any surplus connections time to disturb the links.
    std::thread::sleep(Duration::from_millis(500));
    for node in nodes {
        let links = node.links();
        assert_eq!(links.len(), nodes.len() - 1, "{links:?}");
        assert!(links.iter().all(|(_, _, up)| *up));
    }
}

#[test]
fn nodes_that_all_dial_each_other_at_once_end_with_one_link_per_pair() {
    // Pick free ports in advance, because every node must know all addresses before any of them starts.
    let sockets: Vec<_> = (0..5).map(|_| std::net::UdpSocket::bind("127.0.0.1:0").unwrap()).collect();
    let seeds: Vec<_> = sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
    drop(sockets);
    let start = |(node, listen): (u16, _)| Node::start(Config { listen, ..config(node, 1, &seeds) });
    let nodes: Vec<Node> = (0..).zip(seeds.iter().copied()).map(start).collect();
    wait("five nodes to form a cluster", Duration::from_secs(5), || formed(&nodes));
    assert_one_unbroken_link_per_pair(&nodes);
    let dials: u64 = nodes.iter().map(|node| node.mesh.stats().dials).sum();
    assert!(dials > 10, "{dials} dials for 10 pairs caused no duplicate connection");
}

#[test]
fn nodes_that_start_together_have_one_link_per_pair_and_none_that_flapped() {
    const COUNT: u16 = 8;
    let first = Node::join(0, 1, &[]);
    let second = Node::join(1, 1, &[first.addr]);
    let seeds = [first.addr, second.addr];
    let mut nodes = vec![first, second];
    nodes.extend((2..COUNT).map(|node| Node::join(node, 1, &seeds)));
    wait("eight nodes to form a cluster", Duration::from_secs(5), || formed(&nodes));
    assert_one_unbroken_link_per_pair(&nodes);
    let dials: u64 = nodes.iter().map(|node| node.mesh.stats().dials).sum();
    let pairs = u64::from(COUNT) * (u64::from(COUNT) - 1) / 2;
    eprintln!("{dials} dials for {pairs} pairs");
    assert!(dials <= pairs * 3 / 2, "{dials} dials for {pairs} pairs");
}

#[test]
fn a_dual_stack_node_is_reachable_over_ipv4() {
    let first = Node::start(Config { listen: "[::]:0".parse().unwrap(), ..config(0, 1, &[]) });
    let second = Node::join(1, 1, &[SocketAddr::from(([127, 0, 0, 1], first.addr.port()))]);
    let nodes = [first, second];
    eventually("a cluster of two", || formed(&nodes));
    assert_eq!(nodes[0].mesh.links()[0].addr, nodes[1].addr);
}

#[test]
fn a_lane_or_node_that_does_not_exist_has_no_link() {
    let (nodes, _) = three();
    assert_eq!(nodes[0].mesh.send(NodeId(1), LANES, Bytes::new()), Err(SendError::NoLink));
    assert_eq!(nodes[0].mesh.send(NodeId(9), 0, Bytes::new()), Err(SendError::NoLink));
    let batch = vec![(NodeId(1), 0, frame(0)), (NodeId(9), 0, frame(1)), (NodeId(2), 3, frame(2))];
    assert_eq!(nodes[0].mesh.send_batch(batch).unwrap_err().failures, [(1, SendError::NoLink)]);
    eventually("the other frames of the batch", || nodes[1].received(0, 0) + nodes[2].received(0, 3) == 2);
}
