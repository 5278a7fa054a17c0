//! A worker's links, and the numbered operations that it sends again on each new one.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    frames::{self, Frame},
    plan::{Ms, Rng},
    worker_transport::{LinkId, Transport, Transports},
};

const SUBMIT: u8 = 4;
const RESUBMIT: u8 = 8;

struct Operation {
    frame: Frame,
    /// The room of a broadcast.
    room: Option<String>,
    /// It goes to all nodes.
    is_shared: bool,
}

#[derive(Default)]
pub(super) struct Links {
    pub(super) transports: Transports,
    /// Every operation, at the index before its position.
    operations: Vec<Operation>,
    /// The number of operations that are not sent again.
    dropped: usize,
    last_publish: u64,
    submitter: Option<LinkId>,
    /// The publishes without a reply, by position, which is also the number of the request.
    unconfirmed: BTreeMap<u32, (&'static str, usize)>,
}

impl Links {
    pub(super) fn open(&mut self, id: LinkId, transport: Transport, mut hello: Value) {
        let last = |operations: &[Operation], test: fn(&Operation) -> bool| {
            operations.iter().rposition(test).map_or(0, |index| index + 1)
        };
        let dropped = &self.operations[..self.dropped];
        let notices: BTreeMap<&String, u64> =
            dropped.iter().zip(1..).filter_map(|(it, position)| Some((it.room.as_ref()?, position))).collect();
        hello["position"] = last(&self.operations, |it| it.is_shared).into();
        hello["visible"] = last(&self.operations, |it| it.room.is_some()).into();
        hello["number"] = self.last_publish.into();
        hello["backlog"] = json!({
            "after": last(dropped, |it| it.is_shared),
            "lost": last(dropped, |it| it.room.is_some()),
            "notices": {"after": 0, "count": notices.len()},
        });
        let mut output = Vec::new();
        Frame::new(frames::HELLO).str(&hello.to_string()).encode(&mut output);
        for (room, position) in notices {
            Frame::new(frames::RESENT).u64(position).encode(&mut output);
            Frame::new(frames::BULK_LEAVE).target(room).u8(0).list(&[]).encode(&mut output);
        }
        for (position, operation) in (1..).zip(&self.operations).skip(self.dropped) {
            Frame::new(frames::RESENT).u64(position).encode(&mut output);
            operation.frame.encode(&mut output);
        }
        self.transports.open(id, transport, output);
    }

    pub(super) fn position(&self) -> usize {
        self.operations.len()
    }

    /// Gives up all operations so far, and returns the rooms of those after the position `flushed`.
    pub(super) fn drop_backlog(&mut self, flushed: usize) -> impl Iterator<Item = &String> {
        self.dropped = self.operations.len();
        self.operations[flushed..].iter().filter_map(|operation| operation.room.as_ref())
    }

    pub(super) fn send(&mut self, id: LinkId, frame: &Frame) {
        self.transports.send(id, frame);
    }

    pub(super) fn send_to_all(&mut self, frame: &Frame) {
        self.transports.send_to_all(frame, None);
    }

    fn send_shared(&mut self, frame: Frame, room: Option<String>) {
        self.send_to_all(&Frame::new(frames::POSITION).u64(self.operations.len() as u64 + 1));
        self.send_to_all(&frame);
        self.operations.push(Operation { frame, room, is_shared: true });
    }

    pub(super) fn park(&mut self, frame: Frame) {
        self.send_shared(frame, None);
    }

    /// A node delivers a resent `EMIT` only if an operation for all nodes follows it.
    pub(super) fn follow_emits(&mut self) {
        if self.operations.last().is_some_and(|operation| !operation.is_shared) {
            self.park(Frame::new(frames::PARK).str("/").str("").u64(0).u64(0).u32(0).str(""));
        }
    }

    /// Sends an `EMIT`, and returns its position.
    pub(super) fn emit(&mut self, id: LinkId, frame: Frame) -> u64 {
        let position = self.operations.len() as u64 + 1;
        self.send(id, &Frame::new(frames::POSITION).u64(position));
        self.send(id, &frame);
        self.operations.push(Operation { frame, room: None, is_shared: false });
        position
    }

    pub(super) fn broadcast(&mut self, room: &str, event: usize) {
        self.send_shared(Frame::broadcast(room, event), Some(room.to_owned()));
    }

    /// Broadcasts a packet that is none of the ledger's events.
    pub(super) fn announce(&mut self, room: &str, packet: &str) {
        let frame = Frame::new(frames::BROADCAST).target(room).u8(0).u64(0).packet(packet);
        self.send_shared(frame, Some(room.to_owned()));
    }

    pub(super) fn publish(&mut self, room: &'static str, event: usize) {
        let position = u32::try_from(self.operations.len() + 1).unwrap();
        self.send_to_all(&Frame::new(frames::POSITION).u64(position.into()));
        let frame = publication(position, room, event, 0);
        self.transports.send_to_all(&frame, self.submitter);
        if let Some(id) = self.submitter {
            self.send(id, &publication(position, room, event, SUBMIT));
        }
        self.operations.push(Operation { frame, room: Some(room.to_owned()), is_shared: true });
        self.unconfirmed.insert(position, (room, event));
        self.last_publish = position.into();
    }

    pub(super) fn confirm(&mut self, request: u32) {
        self.unconfirmed.remove(&request);
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    /// Submits the publishes without a reply through another link if theirs is silent or gone.
    pub(super) fn review_submitter(&mut self, rng: &mut Rng, now: Ms) {
        let is_responsive = |id: &LinkId| self.transports.is_responsive(*id, now);
        if self.submitter.as_ref().is_some_and(is_responsive) {
            return;
        }
        let responsive = Vec::from_iter(self.transports.ids().into_iter().filter(is_responsive));
        self.submitter = responsive.get(rng.index(responsive.len().max(1))).copied();
        let Some(id) = self.submitter else { return };
        for (position, (room, event)) in self.unconfirmed.clone() {
            self.send(id, &publication(position, room, event, SUBMIT | RESUBMIT));
        }
    }
}

fn publication(position: u32, room: &str, event: usize, flags: u8) -> Frame {
    Frame::new(frames::PUBLISH)
        .u32(position)
        .u64(position.into())
        .str("/")
        .str(room)
        .list(&[])
        .u8(flags)
        .u64(0)
        .event(event)
}
