//! Chooses when a worker opens each link, and its transport: a carried link if that opens, and otherwise a socket.

use super::{
    frames::{self, Frame},
    network::Network,
    plan::{Features, Ms, NODES, Rng},
    worker_transport::{Transport, Transports},
};

/// The `DIAL`s that must fail before a worker takes a socket.
const ATTEMPTS: u32 = 2;
/// How long a carried link must stay silent while its node accepts sockets.
const FALLBACK_DELAY: Ms = 250;
const RETRY_DELAY: Ms = 100;

#[derive(Default)]
struct Target {
    not_before: Ms,
    /// The number of the `DIAL` that awaits its reply.
    dialling: Option<u32>,
    /// The `DIAL`s that have failed, of which only the first can precede the node's start.
    failures: u32,
    /// Since when the node has accepted sockets.
    accepts_since: Option<Ms>,
}

pub(super) struct Dialler {
    /// The number of the worker's machine.
    place: usize,
    features: Features,
    targets: [Target; NODES],
    /// The number of the last `DIAL`.
    last_number: u32,
}

impl Dialler {
    pub(super) fn new(place: usize, features: Features, rng: &mut Rng, now: Ms) -> Dialler {
        let targets = [(); NODES].map(|()| Target { not_before: now + rng.within(0..60), ..Target::default() });
        Dialler { place, features, targets, last_number: 0 }
    }

    pub(super) fn postpone(&mut self, node: usize, until: Ms) {
        self.targets[node].not_before = until.max(self.targets[node].not_before);
    }

    /// Returns a new socket for a node that has no link or a stalled one. It may send `DIAL` instead.
    pub(super) fn poll(
        &mut self,
        node: usize,
        transports: &mut Transports,
        network: &Network,
        now: Ms,
    ) -> Option<Transport> {
        let (target, home, is_own) = (&mut self.targets[node], transports.home(), node == self.place);
        let accepts = target.not_before <= now && network.is_running(node, now) && (is_own || !self.features.only_udp);
        target.accepts_since = accepts.then(|| target.accepts_since.unwrap_or(now));
        target.dialling.take_if(|_| home.is_none());
        let takes_socket = if let Some(link) = transports.to_node(node) {
            let since = transports.silent_since(link)?.max(target.accepts_since?);
            now >= since + FALLBACK_DELAY && transports.is_responsive(home?, now)
        } else if target.dialling.is_some() || now < target.not_before {
            false
        } else if home.is_some() && !(accepts && target.failures >= ATTEMPTS) {
            self.last_number += 1;
            (target.dialling, target.failures) = (Some(self.last_number), if accepts { target.failures } else { 0 });
            // A later link begins with all operations so far, whereas a real worker's backlog fits its buffer.
            let is_first = (self.last_number as usize) < NODES;
            let buffer = if self.features.small_buffer && is_first { 1 << 10 } else { 1 << 26 };
            transports
                .send_home(&Frame::new(frames::DIAL).u32(self.last_number).u32(node.try_into().unwrap()).u64(buffer));
            false
        } else {
            // A worker learns of the other nodes on its first home link.
            accepts && (is_own || !self.features.carried || self.last_number > 0)
        };
        takes_socket.then(|| {
            target.failures = 0;
            Transport::Direct(network.node(node).unwrap().accept_link(self.place))
        })
    }

    /// Takes the reply to a `DIAL`, and returns its node.
    pub(super) fn handle_reply(&mut self, number: u32, is_open: bool, now: Ms) -> Option<usize> {
        let node = self.targets.iter().position(|target| target.dialling == Some(number))?;
        let target = &mut self.targets[node];
        (target.dialling, target.failures) = (None, if is_open { 0 } else { target.failures + 1 });
        self.postpone(node, now + RETRY_DELAY);
        Some(node)
    }
}
