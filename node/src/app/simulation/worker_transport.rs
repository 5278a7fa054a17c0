//! The ways from a worker to the nodes: a socket for each, or envelopes on the socket of its home link.

use std::collections::BTreeMap;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::{
    frames::{self, Fields, Frame},
    plan::{Ms, NODES, Rng},
};

const PING_INTERVAL: Ms = 1_000;
const SILENT_AFTER: Ms = 1_500;
/// The flag of `TO_ALL` with which the home node also applies the frames.
const WITH_CARRIER: u8 = 2;

/// A node, and the time at which the link to it was opened.
pub(super) type LinkId = (usize, Ms);

pub(super) enum Transport {
    Direct(DuplexStream),
    /// With the link's number in the envelopes.
    Carried(u32),
}

struct Socket {
    stream: DuplexStream,
    input: BytesMut,
    /// In flight until the next step.
    output: Vec<u8>,
    last_input: Ms,
    last_output: Ms,
}

struct Carried {
    number: u32,
    /// When the carrier reported that the node is silent.
    silent_since: Option<Ms>,
}

#[derive(Default)]
pub(super) struct Transports {
    sockets: BTreeMap<LinkId, Socket>,
    carried: BTreeMap<LinkId, Carried>,
    /// The link to the node that carries the others.
    home: Option<LinkId>,
    /// The streams of broken links whose nodes have not noticed that.
    half_open: Vec<DuplexStream>,
    /// For each node, the time until which no bytes pass over TCP.
    stalled_until: [Ms; NODES],
}

impl Transports {
    pub(super) fn ids(&self) -> Vec<LinkId> {
        self.sockets.keys().chain(self.carried.keys()).copied().collect()
    }

    pub(super) fn to_node(&self, node: usize) -> Option<LinkId> {
        self.sockets.keys().chain(self.carried.keys()).copied().find(|id| id.0 == node)
    }

    pub(super) fn home(&self) -> Option<LinkId> {
        self.home
    }

    pub(super) fn set_home(&mut self, id: LinkId) {
        self.home = Some(id);
    }

    pub(super) fn is_carried(&self, id: LinkId) -> bool {
        self.carried.contains_key(&id)
    }

    pub(super) fn with_number(&self, number: u32) -> Option<LinkId> {
        self.carried.iter().find(|(_, link)| link.number == number).map(|(id, _)| *id)
    }

    /// A carried link that has lost its home link.
    pub(super) fn orphan(&self) -> Option<LinkId> {
        self.carried.keys().next().copied().filter(|_| self.home.is_none())
    }

    pub(super) fn silent_since(&self, id: LinkId) -> Option<Ms> {
        self.carried.get(&id)?.silent_since
    }

    pub(super) fn set_silent_since(&mut self, id: LinkId, since: Option<Ms>) {
        self.carried.get_mut(&id).unwrap().silent_since = since;
    }

    pub(super) fn is_responsive(&self, id: LinkId, now: Ms) -> bool {
        let socket = if self.is_carried(id) { self.home.filter(|_| self.silent_since(id).is_none()) } else { Some(id) };
        socket.and_then(|id| self.sockets.get(&id)).is_some_and(|socket| now < socket.last_input + SILENT_AFTER)
    }

    /// Adds a link, and sends its first frames.
    pub(super) fn open(&mut self, id: LinkId, transport: Transport, output: Vec<u8>) {
        match transport {
            Transport::Direct(stream) => {
                let input = BytesMut::new();
                self.sockets.insert(id, Socket { stream, input, output, last_input: id.1, last_output: id.1 });
            }
            Transport::Carried(number) => {
                self.carried.insert(id, Carried { number, silent_since: None });
                self.send_home(&Frame::new(frames::TO_ONE).u32(number).u8(0).bytes(&output));
            }
        }
    }

    /// Ends a link. A part of its last output may still arrive, and the node may not notice the end.
    pub(super) fn reset(&mut self, id: LinkId, rng: &mut Rng, now: Ms) {
        if let Some(link) = self.carried.remove(&id) {
            return self.send_home(&Frame::new(frames::HANG_UP).u32(link.number).u8(1));
        }
        self.home.take_if(|home| *home == id);
        let Socket { mut stream, output, .. } = self.sockets.remove(&id).unwrap();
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

    /// Writes a socket's output, and returns its new frames. Returns `None` if the node has closed it.
    pub(super) fn exchange(&mut self, id: LinkId, now: Ms) -> Option<Vec<(u8, Fields)>> {
        if self.is_carried(id) || self.is_stalled(id.0, now) {
            return Some(Vec::new());
        }
        let link = self.sockets.get_mut(&id)?;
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
        if let Some(link) = self.carried.get(&id) {
            self.send_home(&Frame::new(frames::TO_ONE).u32(link.number).u8(0).enclose(frame));
        } else if let Some(socket) = self.sockets.get_mut(&id) {
            frame.encode(&mut socket.output);
        }
    }

    pub(super) fn send_home(&mut self, frame: &Frame) {
        self.home.into_iter().for_each(|home| self.send(home, frame));
    }

    /// Sends a frame on every link but `except`, in one envelope if that is possible.
    pub(super) fn send_to_all(&mut self, frame: &Frame, except: Option<LinkId>) {
        let mut links = self.ids();
        links.retain(|id| Some(*id) != except);
        if !self.carried.is_empty() && except.is_none_or(|id| !self.is_carried(id)) {
            let flags = if except == self.home { 0 } else { WITH_CARRIER };
            self.send_home(&Frame::new(frames::TO_ALL).u8(flags).enclose(frame));
            links.retain(|id| Some(*id) != self.home && !self.is_carried(*id));
        }
        links.into_iter().for_each(|id| self.send(id, frame));
    }
}
