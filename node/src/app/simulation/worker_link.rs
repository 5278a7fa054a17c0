//! A worker's links, and the numbered operations that it sends again on each new one.

use std::collections::BTreeMap;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::{
    frames::{self, Fields, Frame},
    node::Node,
    plan::{Ms, NODES, Rng},
};

const PING_INTERVAL: Ms = 1_000;
const SILENT_AFTER: Ms = 1_500;
const SUBMIT: u8 = 4;
const RESUBMIT: u8 = 8;

/// A node, and the time at which the link to it was opened.
pub(super) type LinkId = (usize, Ms);

struct Link {
    stream: DuplexStream,
    input: BytesMut,
    /// In flight until the next step.
    output: Vec<u8>,
    last_input: Ms,
    last_output: Ms,
}

struct Operation {
    frame: Frame,
    /// The room of a broadcast.
    room: Option<String>,
    /// It goes to all nodes.
    is_shared: bool,
}

#[derive(Default)]
pub(super) struct Links {
    links: BTreeMap<LinkId, Link>,
    /// The streams of broken links whose nodes have not noticed that.
    half_open: Vec<DuplexStream>,
    /// Every operation, at the index before its position.
    operations: Vec<Operation>,
    /// The number of operations that are not sent again.
    dropped: usize,
    /// For each node, the time until which no bytes pass.
    stalled_until: [Ms; NODES],
    last_publish: u64,
    submitter: Option<LinkId>,
    /// The publishes without a reply, by position, which is also the number of the request.
    unconfirmed: BTreeMap<u32, (&'static str, usize)>,
}

impl Links {
    pub(super) fn ids(&self) -> Vec<LinkId> {
        self.links.keys().copied().collect()
    }

    pub(super) fn to_node(&self, node: usize) -> Option<LinkId> {
        self.links.keys().copied().find(|id| id.0 == node)
    }

    pub(super) fn open(&mut self, id: LinkId, node: &Node, mut hello: Value) {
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
        let (stream, input) = (node.accept_link(), BytesMut::new());
        self.links.insert(id, Link { stream, input, output, last_input: id.1, last_output: id.1 });
    }

    /// Ends a link. A part of its last output may still arrive, and the node may not notice the end.
    pub(super) fn reset(&mut self, id: LinkId, rng: &mut Rng, now: Ms) {
        let Link { mut stream, output, .. } = self.links.remove(&id).unwrap();
        if self.is_stalled(id.0, now) {
            return self.half_open.push(stream);
        }
        stream.write_all(&output[..rng.index(output.len() + 1)]).now_or_never();
        self.half_open.extend((rng.index(4) == 0).then_some(stream));
    }

    pub(super) fn stall(&mut self, node: usize, until: Ms) {
        self.stalled_until[node] = self.stalled_until[node].max(until);
    }

    pub(super) fn is_stalled(&self, node: usize, now: Ms) -> bool {
        now < self.stalled_until[node]
    }

    pub(super) fn position(&self) -> usize {
        self.operations.len()
    }

    /// Gives up all operations so far, and returns the rooms of those after the position `flushed`.
    pub(super) fn drop_backlog(&mut self, flushed: usize) -> impl Iterator<Item = &String> {
        self.dropped = self.operations.len();
        self.operations[flushed..].iter().filter_map(|operation| operation.room.as_ref())
    }

    /// Writes a link's output, and returns its new frames. Returns `None` if the node has closed it.
    pub(super) fn exchange(&mut self, id: LinkId, now: Ms) -> Option<Vec<(u8, Fields)>> {
        if self.is_stalled(id.0, now) {
            return Some(Vec::new());
        }
        let link = self.links.get_mut(&id)?;
        if now >= link.last_output + PING_INTERVAL {
            Frame::new(frames::PING).encode(&mut link.output);
        }
        if !link.output.is_empty() {
            link.stream.write_all(&std::mem::take(&mut link.output)).now_or_never();
            link.last_output = now;
        }
        while let Some(read) = link.stream.read_buf(&mut link.input).now_or_never() {
            read.ok().filter(|bytes| *bytes > 0)?;
            link.last_input = now;
        }
        Some(std::iter::from_fn(|| Fields::take(&mut link.input)).collect())
    }

    pub(super) fn send(&mut self, id: LinkId, frame: &Frame) {
        self.links.get_mut(&id).into_iter().for_each(|link| frame.encode(&mut link.output));
    }

    pub(super) fn send_to_all(&mut self, frame: &Frame) {
        self.links.values_mut().for_each(|link| frame.encode(&mut link.output));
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

    pub(super) fn publish(&mut self, room: &'static str, event: usize) {
        let position = u32::try_from(self.operations.len() + 1).unwrap();
        self.send_to_all(&Frame::new(frames::POSITION).u64(position.into()));
        for id in self.ids() {
            self.send(id, &publication(position, room, event, if self.submitter == Some(id) { SUBMIT } else { 0 }));
        }
        let frame = publication(position, room, event, 0);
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
        let is_responsive = |id: &LinkId| self.links.get(id).is_some_and(|link| now < link.last_input + SILENT_AFTER);
        if self.submitter.as_ref().is_some_and(is_responsive) {
            return;
        }
        let responsive = Vec::from_iter(self.ids().into_iter().filter(is_responsive));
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
