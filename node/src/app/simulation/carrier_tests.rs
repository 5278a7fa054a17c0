//! The rules of carried links that the chat cannot show, because it sends evenly and the nodes repair its gaps.

use serde_json::json;

use super::{
    frames::{self, Frame},
    network::Network,
    plan::{Ms, Plan, Scenario},
    rooms::EVERYONE,
    worker_link::Links,
    worker_transport::{LinkId, Transport},
};
use crate::{
    runtime::{clock, simulated},
    worker::REVISION,
};

const WORKER: &str = "worker01";
const HOME: LinkId = (0, 0);
const CARRIED: LinkId = (1, 0);
/// This many frames fill the window of a stream several times.
const BURST: u32 = 400;

/// A worker of node 0 with a carried link to node 1.
struct Scene {
    network: Network,
    links: Links,
    now: Ms,
    own_replies: Vec<u32>,
    peer_replies: Vec<u32>,
}

impl Scene {
    fn new() -> Scene {
        simulated::begin(0, clock::now());
        let (mut network, mut links) = (Network::new(Plan::new(Scenario::Streams, 0).features), Links::default());
        network.step(0);
        let node = network.node(HOME.0).unwrap();
        node.supervise(WORKER);
        links.open(HOME, Transport::Direct(node.accept_link(HOME.0)), hello());
        links.transports.set_home(HOME);
        links.send(HOME, &Frame::new(frames::DIAL).u32(1).u32(1).u64(1 << 20));
        let mut scene = Scene { network, links, now: 0, own_replies: Vec::new(), peer_replies: Vec::new() };
        (0..30).for_each(|_| scene.step(10));
        scene
    }

    fn step(&mut self, length: Ms) {
        for (kind, mut fields) in self.links.transports.exchange(HOME, self.now).into_iter().flatten() {
            if kind == frames::DIALLED {
                self.links.open(CARRIED, Transport::Carried(1), hello());
            } else if kind == frames::REPLY {
                self.own_replies.push(fields.u32());
            } else if kind == frames::FROM_ONE {
                assert_eq!(fields.u32(), 1);
                self.peer_replies.extend(fields.enclosed().filter(|it| it.0 == frames::REPLY).map(|mut it| it.1.u32()));
            }
        }
        simulated::advance(length);
        self.now += length;
        self.network.step(self.now);
    }

    /// Returns the function that counts the broadcasts that the peer has received, also after the link's end.
    fn received(&self) -> impl Fn() -> u64 + use<> {
        let link = self.network.node(CARRIED.0).unwrap().context.workers.links().remove(0);
        move || link.reached().last
    }

    /// Sends a burst and shuts the node down, while streams deliver only each `gap`. Returns how long that takes.
    fn shut_down_after_burst(&mut self, gap: Ms) -> Ms {
        (0..BURST).for_each(|event| self.links.broadcast(EVERYONE, event as usize));
        self.step(0);
        let (began, closing) = (self.now, self.network.node(HOME.0).unwrap().close_links());
        while !closing.is_finished() {
            self.network.stall_streams(CARRIED.0, (self.now + 1).next_multiple_of(gap));
            self.step(10);
        }
        self.now - began
    }
}

fn hello() -> serde_json::Value {
    json!({"id": WORKER, "window": 1 << 20, "revision": REVISION})
}

#[test]
fn a_burst_reaches_the_peer_whole_and_in_order() {
    let mut scene = Scene::new();
    for request in (0..BURST).step_by(2) {
        scene.links.send_to_all(&Frame::new(frames::SYNC).u32(request));
        scene.links.send(CARRIED, &Frame::new(frames::SYNC).u32(request + 1));
    }
    // The test ends before the worker's first ping, which would make the carrier write again.
    (0..50).for_each(|_| scene.step(10));
    assert_eq!(scene.peer_replies, Vec::from_iter(0..BURST));
}

#[test]
fn a_broadcast_leaves_before_the_reply_that_follows_it() {
    let mut scene = Scene::new();
    let received = scene.received();
    // The clock stands still, so a frame that is held never leaves.
    for request in 1..=3 {
        scene.links.broadcast(EVERYONE, 0);
        scene.links.send(HOME, &Frame::new(frames::SYNC).u32(request));
        (0..2).for_each(|_| scene.step(0));
        assert_eq!((scene.own_replies.last(), received()), (Some(&request), request.into()));
    }
}

#[test]
fn a_node_that_shuts_down_waits_for_a_slow_peer() {
    let mut scene = Scene::new();
    let received = scene.received();
    scene.shut_down_after_burst(40);
    assert_eq!(received(), u64::from(BURST));
}

#[test]
fn a_slow_peer_delays_a_shutdown_by_at_most_three_seconds() {
    let waited = Scene::new().shut_down_after_burst(300);
    assert!((2_700..=3_000).contains(&waited), "{waited} ms");
}
