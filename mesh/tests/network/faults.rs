//! Lane guarantees between three meshes while datagrams are lost, duplicated, reordered or blocked.
//!
//! The tests use real sockets and seeded faults. A lane delivers frames in order and at most once, and `LinkDown`
//! signals any loss. Resending is the job of the slots (`tests/cluster/links.test.mjs`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use mesh::{LANES, NodeId, SendError};

use crate::common::{
    Node, config, eventually, formed, pairs,
    proxy::{Faults, Proxy},
    wait,
};

/// Three nodes, each behind its own proxy.
fn three() -> ([Node; 3], [Proxy; 3]) {
    let proxies = [11, 12, 13].map(Proxy::new);
    let seeds = [proxies[0].addr];
    let nodes = [0_usize, 1, 2].map(|n| {
        let seeds = if n == 0 { &[][..] } else { &seeds };
        Node::behind(&proxies[n], config(u16::try_from(n).unwrap(), 1, seeds))
    });
    eventually("three nodes to form a cluster", || formed(&nodes));
    (nodes, proxies)
}

fn frame(n: u32) -> Bytes {
    let mut frame = n.to_be_bytes().to_vec();
    frame.resize(4 + usize::try_from(n % 700).unwrap(), 0xa5);
    frame.into()
}

fn number(frame: &Bytes) -> u32 {
    u32::from_be_bytes(frame[..4].try_into().unwrap())
}

/// Every node sends `frames` frames to every other in every lane; `pace` is the pause between rounds.
fn traffic(nodes: &[Node; 3], frames: u32, pace: Duration) {
    for n in 0..frames {
        for (from, to) in pairs() {
            for lane in 0..LANES {
                let send = || nodes[usize::from(from)].mesh.send(NodeId(to), lane, frame(n));
                eventually("room in a lane", || match send() {
                    Ok(()) | Err(SendError::NoLink) => true,
                    Err(SendError::Full) => false,
                    Err(SendError::TooLarge) => unreachable!(),
                });
            }
        }
        std::thread::sleep(pace);
    }
}

#[test]
fn frames_arrive_once_and_in_order_despite_loss_duplication_and_reordering() {
    const FRAMES: u32 = 400;
    let (nodes, proxies) = three();
    let links = nodes.each_ref().map(Node::links);
    let late = Duration::from_millis(15);
    let slow = Faults { reorder_delay: late, delay: late, jitter: late, ..Faults::default() };
    for (what, faults) in [
        ("1 % repeated, 1 % overtaken", Faults { duplicated: 10, reordered: 10, ..slow }),
        ("5 % lost", Faults { lost: 50, delay: Duration::from_millis(2), ..Faults::default() }),
        ("20 % lost", Faults { lost: 200, delay: Duration::from_millis(2), ..Faults::default() }),
    ] {
        proxies.iter().for_each(|proxy| proxy.set(faults));
        let before: Vec<_> = pairs().map(|(from, to)| nodes[usize::from(to)].received(from, 0)).collect();
        let start = Instant::now();
        traffic(&nodes, FRAMES, Duration::from_millis(1));
        wait("all frames", Duration::from_secs(40), || {
            pairs().zip(&before).all(|((from, to), before)| {
                (0..LANES).all(|lane| nodes[usize::from(to)].received(from, lane) == before + FRAMES as usize)
            })
        });
        let counts: Vec<_> = proxies.iter().map(Proxy::counts).collect();
        eprintln!(
            "{what}: {} frames in {:?}, datagrams forwarded and impaired {counts:?}",
            24 * FRAMES,
            start.elapsed()
        );
        for (from, to) in pairs() {
            let seen = nodes[usize::from(to)].seen();
            for lane in 0..LANES {
                let frames = &seen.frames[&(from, lane)];
                let last = frames[frames.len() - FRAMES as usize..].iter().zip(0..);
                assert!(last.clone().all(|(got, n)| *got == frame(n)), "{what}: from {from} to {to} in lane {lane}");
            }
        }
    }
    proxies.iter().for_each(|proxy| proxy.set(Faults::default()));
    // The proxy that a link uses depends on which side dialled, so sum over all of them.
    let impaired: u64 = proxies.iter().map(|proxy| proxy.counts().1).sum();
    assert!(impaired > 100, "{impaired} datagrams were lost, duplicated or reordered");
    assert_eq!(nodes.each_ref().map(Node::links), links, "no link broke");
}

#[test]
fn a_broken_link_loses_only_a_suffix_of_its_frames() {
    let (nodes, proxies) = three();
    // The partition lasts longer than a link's idle timeout.
    std::thread::scope(|scope| {
        let sending = scope.spawn(|| traffic(&nodes, 2_500, Duration::from_millis(4)));
        wait("frames", Duration::from_secs(5), || nodes[1].received(0, 0) > 50);
        proxies.iter().for_each(|proxy| proxy.set(Faults { partitioned: true, ..Faults::default() }));
        wait("every link to break", Duration::from_secs(12), || {
            nodes.iter().all(|node| node.mesh.links().iter().all(|link| link.state == mesh::LinkState::Missing))
        });
        proxies.iter().for_each(|proxy| proxy.set(Faults::default()));
        let took = wait("all links again", Duration::from_secs(20), || formed(&nodes));
        eprintln!("all links restored {took:?} after the partition ended");
        sending.join().unwrap();
    });
    eventually("the last frames", || {
        pairs().all(|(from, to)| {
            let seen = nodes[usize::from(to)].seen();
            (0..LANES).all(|lane| seen.frames[&(from, lane)].last().is_some_and(|last| number(last) == 2_499))
        })
    });
    for (from, to) in pairs() {
        let seen = nodes[usize::from(to)].seen();
        assert_eq!(seen.stray, 0);
        let breaks = seen.links.iter().filter(|(peer, _, up)| *peer == from && !up).count();
        for lane in 0..LANES {
            let numbers: Vec<_> = seen.frames[&(from, lane)].iter().map(number).collect();
            let holes = numbers.windows(2).filter(|pair| pair[1] != pair[0] + 1).count();
            assert!(
                numbers.is_sorted_by(|before, after| before < after),
                "from {from} to {to}: duplicated or reordered"
            );
            assert!(holes <= breaks, "{holes} holes for {breaks} broken links from {from} to {to}");
        }
    }
}
