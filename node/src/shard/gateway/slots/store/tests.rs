//! Tests of the order in which a shard's operations reach the store, using an in-memory store.

use mesh::{room::RoomKey, slot::Scanned};

use super::{reads::SCAN_BYTES_MAX, *};
use crate::{
    app::gateway_with_inbox,
    formats::envelope::tests::frame_of,
    runtime::{clock, mailbox},
    shard::{
        handler::NoHandler,
        message::{Message, StoreMessage},
    },
};

#[tokio::test]
async fn forgetting_a_slot_deletes_earlier_appends_and_keeps_later_ones() {
    let (mut store, mut inbox) = open();
    let (slot, other) = (frame("a", 1).slot, frame("b", 1).slot);
    assert_ne!(slot, other);
    append(&mut store, &[frame("a", 1), frame("b", 1)]);
    store.forget_slot(slot, &mut Tally::default());
    append(&mut store, &[frame("a", 2)]);
    assert_eq!(scanned(&mut store, &mut inbox, slot).await, [2]);
    assert_eq!(scanned(&mut store, &mut inbox, other).await, [1], "another slot");
}

#[tokio::test]
async fn a_scan_is_paged_and_includes_this_turns_appends() {
    let (mut store, mut inbox) = open();
    let large = |n| Frame { payload: vec![0; SCAN_BYTES_MAX / 2].into(), ..frame("a", n) };
    append(&mut store, &[large(1), large(2), large(3), large(4), large(5)]);
    let slot = large(1).slot;
    assert!(store.scan(7, slot, 0, &mut Tally::default()));
    let (first, next) = scan_reply(&mut inbox, 7).await.unwrap();
    assert!(first.starts_with(&[1, 2]) && first.len() < 5 && next > 0, "first page {first:?}, next cursor {next}");
    assert_eq!(scanned(&mut store, &mut inbox, slot).await, [1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn a_record_of_another_version_is_skipped() {
    let (mut store, mut inbox) = open();
    append(&mut store, &[frame("a", 1), frame("a", 3)]);
    let slot = frame("a", 1).slot;
    store.append(&frame("a", 4), "of the future".into());
    assert_eq!(scanned(&mut store, &mut inbox, slot).await, [1, 3]);
}

#[tokio::test]
async fn without_memory_for_its_index_the_store_takes_no_new_replay_room_and_then_no_new_replay_event() {
    let config = "workers = { enabled = true, history = ['own'] }\nreplay.events = ['text']";
    let (gateway, mut inbox) = gateway_with_inbox(config, NoHandler).unwrap();
    let (mut store, context) = (StoreClient::new(gateway.env()), &gateway.env().context);
    let new = |room, n| Frame { time_ms: clock::wall_ms(), ..frame(room, n) };
    let apply = |store: &mut StoreClient, frames: &[Frame]| {
        frames.iter().for_each(|frame| store.apply(frame, frame.encode(), &mut Tally::default()));
        store.flush(&mut Tally::default());
    };
    apply(&mut store, &[new("known", 1)]);
    let (confirm, confirmed) = tokio::sync::oneshot::channel();
    context.store.confirm(|durable| confirm.send(durable).unwrap());
    assert!(confirmed.await.unwrap());
    for (storing, n) in [(Storing::KnownRooms, 2), (Storing::Nothing, 3)] {
        context.pressure.set_replay_shares(None, storing);
        let backfilled = Frame { time_ms: clock::wall_ms() - NEW_FRAME_MS, ..frame("moved", n) };
        apply(&mut store, &[new("known", n), new("new", n), new("own", n), backfilled]);
    }
    for (room, expected) in [("known", &[1, 2][..]), ("new", &[]), ("own", &[2, 3]), ("moved", &[2, 3])] {
        assert_eq!(scanned(&mut store, &mut inbox, frame(room, 1).slot).await, expected, "{room}");
    }
    assert!(context.metrics.memory_evicted_bytes.of(Evicted::Unstored).get() > 0);
}

fn open() -> (StoreClient, mailbox::Receiver<Message>) {
    let (gateway, inbox) = gateway_with_inbox("", NoHandler).unwrap();
    (StoreClient::new(gateway.env()), inbox)
}

fn append(store: &mut StoreClient, frames: &[Frame]) {
    frames.iter().for_each(|frame| store.append(frame, frame.encode()));
}

/// Scans a slot to the end and returns the offsets of its frames.
async fn scanned(store: &mut StoreClient, inbox: &mut mailbox::Receiver<Message>, slot: u16) -> Vec<u64> {
    let (mut all, mut after) = (Vec::new(), 0);
    for scan in 1..10 {
        assert!(store.scan(scan, slot, after, &mut Tally::default()));
        let (numbers, next) = scan_reply(inbox, scan).await.unwrap();
        all.extend(numbers);
        after = next;
        if next == 0 {
            return all;
        }
    }
    panic!("the scan does not end: {all:?}");
}

/// Receives one page of a scan, and returns its offsets and the cursor of the next page.
async fn scan_reply(inbox: &mut mailbox::Receiver<Message>, expected: u64) -> Option<(Vec<u64>, u64)> {
    let Some(Message::Store(StoreMessage::Scanned { scan, scanned })) = inbox.recv().await.pop_front() else {
        panic!("expected a scan reply")
    };
    assert_eq!(scan, expected);
    scanned.map(|Scanned { frames, next }| (frames.iter().map(|frame| frame.n).collect(), next))
}

fn frame(room: &str, n: u64) -> Frame {
    let room = RoomKey::new("/", room);
    Frame { slot: room.slot(), room, time_ms: clock::wall_ms(), ..frame_of("/", n, "x".into()) }
}
