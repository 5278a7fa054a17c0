//! Flow control between nodes: a stalled lane blocks only itself, and urgent traffic overtakes bulk traffic.
//!
//! The tests use real sockets and default timings. Proxies limit the bandwidth.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{LANE_HARD_BYTES, LANES, LaneInfo, NodeId, SendError};

use crate::common::{
    Node, SetOnDrop, config, eventually, formed,
    proxy::{Faults, Proxy},
    runtime, two, wait,
};

/// The bytes that may be buffered outside the lane: one stream window, the read buffer and the batch being written.
const BEYOND_LANE: usize = 1 << 20;

fn lane(node: &Node, number: u8) -> LaneInfo {
    node.mesh.links()[0].lanes[usize::from(number)]
}

#[test]
fn a_stalled_lane_is_bounded_and_blocks_neither_other_lanes_nor_requests() {
    const FRAMES: usize = 20_000;
    let [first, second] = two();
    second.recorder.held.store(1, SeqCst);
    let large = Bytes::from(vec![7; 16 << 10]);
    let taken = first.fill(1, 0, &large, Duration::from_secs(20));
    assert!(taken * large.len() <= LANE_HARD_BYTES + BEYOND_LANE, "{taken} frames of 16 KiB for a held lane");
    assert!(lane(&first, 0).refused > 0 && lane(&first, 0).queued_bytes <= LANE_HARD_BYTES);
    let held = second.received(0, 0);

    let small = Bytes::from(vec![1; 200]);
    let start = Instant::now();
    std::thread::scope(|scope| {
        for number in 1..LANES {
            let (first, small) = (&first, &small);
            scope.spawn(move || {
                for _ in 0..FRAMES {
                    while first.mesh.send(NodeId(1), number, small.clone()) == Err(SendError::Full) {
                        std::thread::yield_now();
                    }
                }
            });
        }
        let mut slowest = Duration::ZERO;
        for _ in 0..50 {
            let started = Instant::now();
            assert_eq!(first.request(1, &b"echo"[..], Duration::from_secs(5)), Ok(Bytes::from_static(b"echo")));
            slowest = slowest.max(started.elapsed());
        }
        eprintln!("slowest of 50 requests beside a held lane and three busy ones: {slowest:?}");
        assert!(slowest < Duration::from_secs(4), "{slowest:?}");
    });
    wait("the frames of the other lanes", Duration::from_secs(20), || {
        (1..LANES).all(|number| second.received(0, number) == FRAMES)
    });
    eprintln!("{} frames of 200 bytes beside a held lane in {:?}", 3 * FRAMES, start.elapsed());
    assert_eq!(second.received(0, 0), held, "a lane was read without being ready");
    assert!((1..LANES).all(|number| lane(&first, number).sent_frames == FRAMES as u64));

    second.recorder.held.store(0, SeqCst);
    eventually("the held frames", || second.received(0, 0) == taken);
}

/// Runs `work` on two nodes joined at 4 Mbit/s, while all lanes of the first are saturated.
fn saturated(work: impl FnOnce(&Node, &Node)) {
    let proxies = [Proxy::new(1), Proxy::new(2)];
    let first = Node::behind(&proxies[0], config(0, 1, &[]));
    let second = Node::behind(&proxies[1], config(1, 1, &[proxies[0].addr]));
    let nodes = [first, second];
    wait("two nodes to form a cluster", Duration::from_secs(5), || formed(&nodes));
    for proxy in &proxies {
        proxy.set(Faults { rate: 500_000, delay: Duration::from_millis(2), ..Faults::default() });
    }
    let [first, second] = &nodes;
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let done = &done;
        for number in 0..LANES {
            scope.spawn(move || {
                let bulk = Bytes::from(vec![number; 32 << 10]);
                while !done.load(SeqCst) {
                    while first.mesh.send(NodeId(1), number, bulk.clone()).is_ok() {}
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
        }
        let _done = SetOnDrop(done);
        eventually("four full lanes", || (0..LANES).all(|number| lane(first, number).refused > 0));
        work(first, second);
    });
}

#[test]
fn requests_and_gossip_overtake_full_lanes_on_a_slow_link() {
    saturated(|first, second| {
        let views = |node: &Node| node.seen().views.clone();
        let before = [views(first).len(), views(second).len()];
        let mut took: Vec<Duration> = (0..40)
            .map(|n| {
                let started = Instant::now();
                let (from, to) = if n % 2 == 0 { (first, 1) } else { (second, 0) };
                assert_eq!(from.request(to, &b"echo"[..], Duration::from_secs(5)), Ok(Bytes::from_static(b"echo")));
                let took = started.elapsed();
                assert!(took < Duration::from_secs(2), "a request took {took:?}");
                took
            })
            .collect();
        took.sort_unstable();
        eprintln!("requests with full lanes at 4 Mbit/s: p50 {:?}, slowest {:?}", took[20], took[39]);
        // Long enough for a false suspicion to become a false death.
        let start = Instant::now();
        wait("six seconds of full lanes", Duration::from_secs(7), || start.elapsed() > Duration::from_secs(6));
        // An overloaded machine may briefly suspect a peer, but the membership must not change.
        for (node, before) in [first, second].into_iter().zip(before) {
            assert!(views(node)[before..].iter().all(|members| *members == [0, 1]), "{:?}", views(node));
        }
        assert_eq!([first.mesh.stats().renewals, second.mesh.stats().renewals], [0, 0]);
        assert_eq!([first.links().len(), second.links().len()], [1, 1], "a link broke");
    });
}

#[test]
fn lanes_share_a_slow_link_evenly() {
    saturated(|_, second| {
        let arrived = || (0..LANES).map(|number| second.received(0, number)).collect::<Vec<_>>();
        let start = Instant::now();
        wait("3 MiB over the slow link", Duration::from_secs(30), || {
            arrived().iter().sum::<usize>() > (3 << 20) / (32 << 10)
        });
        let arrived = arrived();
        eprintln!("frames of 32 KiB per lane after {:?}: {arrived:?}", start.elapsed());
        let (least, most) = (arrived.iter().min().unwrap(), arrived.iter().max().unwrap());
        assert!(2 * least >= *most, "{arrived:?}");
    });
}

#[test]
fn large_frames_and_replies_arrive_intact_and_in_order() {
    let [first, second] = two();
    let huge: Bytes = (0..=250).cycle().take(5 * mesh::MAX_FRAME + 1).collect();
    let frames = [Bytes::from_static(b"before"), huge.clone(), Bytes::from_static(b"between"), huge];
    for frame in &frames {
        first.mesh.send(NodeId(1), 0, frame.clone()).unwrap();
    }
    wait("all frames", Duration::from_secs(60), || second.received(0, 0) == frames.len());
    assert!(second.seen().frames[&(0, 0)] == frames);
    assert!(second.mesh.last_received(NodeId(0)).is_some() && second.mesh.last_received(NodeId(7)).is_none());

    let reply = first.request(1, "huge", Duration::from_secs(10));
    assert_eq!(reply.map(|reply| reply.len()), Ok(3 * crate::common::LARGE_REPLY_BYTES));
}

#[test]
fn other_threads_receive_frequent_frames_in_order_and_may_block() {
    let [first, second] = two();
    let (blocks, ends) = (AtomicBool::new(false), AtomicBool::new(false));
    let receive = || {
        let (mut receiver, runtime) = (second.mesh.receiver(), runtime());
        runtime.block_on(async {
            while !blocks.load(SeqCst) && !ends.load(SeqCst) {
                receiver.volunteer();
                let _ = tokio::time::timeout(Duration::from_millis(1), receiver.ready()).await;
                receiver.receive(true);
            }
        });
        // The last thread to volunteer still holds the socket.
        while !ends.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let mut sent = Vec::new();
    let mut send = || {
        let frame = Bytes::from(sent.len().to_string());
        (0..LANES).for_each(|lane| first.mesh.send(NodeId(1), lane, frame.clone()).unwrap());
        sent.push(frame);
        std::thread::sleep(Duration::from_micros(100));
        sent.len()
    };
    std::thread::scope(|scope| {
        let _ends = SetOnDrop(&ends);
        for _ in 0..3 {
            std::thread::Builder::new().name("receiver".to_owned()).spawn_scoped(scope, receive).unwrap();
        }
        wait("frames on other threads", Duration::from_secs(60), || {
            (0..20).for_each(|_| _ = send());
            second.seen().on_receivers > 2_000
        });
        blocks.store(true, SeqCst);
        let count = (0..200).map(|_| send()).max().unwrap();
        let has_all = || (0..LANES).all(|lane| second.received(0, lane) == count);
        eventually("the mesh thread to take the socket back", has_all);
    });
    let seen = second.seen();
    assert!((0..LANES).all(|lane| seen.frames[&(0, lane)] == sent));
}
