//! Benchmarks of mesh operations: `cargo xtask instructions` counts their instructions and `cargo xtask micro` times
//! them.

use std::{collections::BTreeMap, hint::black_box, sync::Arc, time::Duration};

use bytes::Bytes;
use bytestring::ByteString;

use crate::{
    Member, MemberState, NodeId, Table, View, clock,
    room::RoomKey,
    slot::{Config, Limits, Output, Publish, RequestId, Slots},
    wire::message::{Frame, Origin},
};

const PAYLOAD: &[u8] = &[b'x'; 128];

fn ring_of_ten() -> impl FnMut() {
    let nodes: Vec<NodeId> = (0..10).map(NodeId).collect();
    move || {
        assert!(black_box(Table::build(black_box(&nodes))).owner(0).is_some());
    }
}

fn frame_between_nodes() -> impl FnMut() {
    let room = RoomKey::new("/", "lobby");
    let origin = Origin { node: NodeId(1), generation: 2, shard: 0, oseq: 9 };
    let frame = Frame {
        slot: room.slot(),
        room,
        lineage: 7,
        term: 1,
        n: 100,
        prev: 99,
        origin,
        time_ms: 1_000_000,
        flags: 0,
        id: ByteString::new(),
        from: "ann".into(),
        except: Vec::new(),
        payload: Bytes::from_static(PAYLOAD),
    };
    move || {
        let bytes = black_box(&frame).encode();
        assert_eq!(black_box(Frame::decode(bytes)).unwrap().n, 100);
    }
}

fn stamp() -> impl FnMut() {
    let node = NodeId(0);
    let mut slots = Slots::new(Config {
        node,
        generation: 1,
        shard: 0,
        shards: 1,
        limits: Limits { cold: Duration::ZERO, ..Limits::default() },
        seed: 0,
        resume: BTreeMap::new(),
        started_ms: 1_000_000,
        heads: BTreeMap::new(),
    });
    let alone = Member {
        node,
        name: "a".to_owned(),
        generation: 1,
        addr: ([127, 0, 0, 1], 1).into(),
        state: MemberState::Alive,
        left: false,
    };
    let (now, room) = (clock::now(), RoomKey::new("/", "lobby"));
    let view = View { version: 1, members: vec![alone], outside: Vec::new(), table: Arc::new(Table::build(&[node])) };
    slots.handle_view(&view, now, 1_000_000);
    let mut token = 0;
    move || {
        token += 1;
        let publish = Publish {
            room: room.clone(),
            flags: 0,
            id: ByteString::new(),
            from: ByteString::new(),
            except: Vec::new(),
            payload: Bytes::from_static(PAYLOAD),
        };
        slots.handle_publish(publish, RequestId { shard: 0, token }, now, 1_000_000 + token);
        let outputs = std::iter::from_fn(|| slots.poll_output());
        assert_eq!(outputs.filter(|output| matches!(output, Output::Answer { .. })).count(), 1);
    }
}

/// Runs `call` the number of times given by `COUNTED_CALLS`, or once.
fn repeat(mut call: impl FnMut()) {
    (0..std::env::var("COUNTED_CALLS").ok().and_then(|calls| calls.parse().ok()).unwrap_or(1)).for_each(|_| call());
}

#[test]
fn a_ring_of_ten_nodes_is_built() {
    repeat(ring_of_ten());
}

#[divan::bench(name = "ring_of_ten")]
fn time_ring_of_ten(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(ring_of_ten());
}

#[test]
fn a_frame_crosses_between_two_nodes() {
    repeat(frame_between_nodes());
}

#[divan::bench(name = "frame_between_nodes")]
fn time_frame_between_nodes(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(frame_between_nodes());
}

#[test]
fn a_message_gets_its_place_in_a_slot() {
    repeat(stamp());
}

#[divan::bench(name = "stamp")]
fn time_stamp(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(stamp());
}

#[test]
#[ignore = "a measurement: `cargo xtask micro`"]
fn timed() {
    divan::Divan::default().sample_count(1_000).run_benches();
}
