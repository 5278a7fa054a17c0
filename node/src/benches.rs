//! Hot-path workloads. `cargo xtask instructions` counts their instructions, and `cargo xtask micro` times them.

use std::io::{ErrorKind, Read as _};

use bytes::Bytes;
use mesh::room::RoomKey;

use crate::{
    formats::conn_key::ConnKey,
    shard::{
        connection::outbox::{Outbox, Progress},
        room::{DeliveryOptions, Encoding, Rooms, StreamId},
        transport::tcp::Tcp,
    },
};

const OUTBOXES: u32 = 100;

fn fan_out_to_a_hundred() -> impl FnMut() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    // All outboxes share one connection. Kernel work is timed, but its instructions are not counted.
    let (tcp, far) = runtime.block_on(async { Tcp::pair() }).unwrap();
    let mut far = far.into_std().unwrap();
    let mut rooms = Rooms::new(1 << 20);
    let room = rooms.find_or_create(&RoomKey::new("/", "lobby"));
    for index in 0..OUTBOXES {
        rooms.get_mut(room).unwrap().insert(ConnKey { index, serial: 0 }, Encoding::default());
    }
    let stream = StreamId { room, encoding: Encoding::default() };
    let mut outboxes: Vec<Outbox> = (0..OUTBOXES).map(|_| Outbox::default()).collect();
    let (payload, mut scratch) = (Bytes::from_static(&[b'x'; 128]), vec![0; 1 << 16]);
    move || {
        let _alive = &runtime;
        rooms.append(room, &payload, DeliveryOptions::default(), |_| Bytes::new()).unwrap();
        rooms.next_behind();
        let (log, _) = rooms.lend(stream).unwrap();
        for (member, given) in rooms.next_members(stream, log.end()) {
            let bytes = log.get(given..log.end()).unwrap();
            let outbox = &mut outboxes[usize::try_from(member.index).unwrap()];
            assert_eq!(outbox.write_turn(&tcp, stream, given, bytes), (Progress::Done, false));
        }
        rooms.give_back(stream, log, 0, true);
        rooms.served(stream);
        while !matches!(far.read(&mut scratch), Err(error) if error.kind() == ErrorKind::WouldBlock) {}
    }
}

/// Runs `call` as often as the environment variable `COUNTED_CALLS` specifies; once by default.
fn repeat(mut call: impl FnMut()) {
    (0..std::env::var("COUNTED_CALLS").ok().and_then(|calls| calls.parse().ok()).unwrap_or(1)).for_each(|_| call());
}

#[test]
fn one_frame_goes_to_a_hundred_outboxes() {
    repeat(fan_out_to_a_hundred());
}

#[divan::bench(name = "fan_out_to_a_hundred")]
fn time_fan_out_to_a_hundred(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(fan_out_to_a_hundred());
}

#[test]
#[ignore = "a measurement: `cargo xtask micro`"]
fn timed() {
    divan::Divan::default().sample_count(1_000).run_benches();
}
