//! The rules of carried links that the chat cannot show, because it sends evenly and the nodes repair its gaps.

use serde_json::json;
use tokio::sync::oneshot;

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
    shard::context::Context,
    worker::{
        emitted::{self, BatchId, Input, Place, Submission},
        event::Event,
    },
};

const WORKER: &str = "worker01";
const HOME: LinkId = (0, 0);
const CARRIED: LinkId = (1, 0);
/// This many frames fill the window of a stream several times.
const BURST: u32 = 400;
/// The id of a simulated worker whose operations never reach node 1.
const UNREACHABLE: u64 = 7;

/// A worker of node 0 with a carried link to node 1.
struct Scene {
    network: Network,
    links: Links,
    now: Ms,
    own_replies: Vec<u32>,
    peer_replies: Vec<u32>,
    /// The first frames that the worker sends on its link to node 1, if the test needs more than a `HELLO`.
    opening: Option<Vec<u8>>,
}

impl Scene {
    fn new() -> Scene {
        Scene::prepared(|_| {})
    }

    /// Builds the test cluster, and calls `prepare` before the worker's link to node 1 opens through node 0.
    fn prepared(prepare: impl FnOnce(&mut Scene)) -> Scene {
        simulated::begin(0, clock::now());
        let (mut network, mut links) = (Network::new(Plan::new(Scenario::Streams, 0).features), Links::default());
        network.step(0);
        let node = network.node(HOME.0).unwrap();
        node.supervise(WORKER);
        links.open(HOME, Transport::Direct(node.accept_link(HOME.0)), hello());
        links.transports.set_home(HOME);
        links.send(HOME, &dial());
        let (own_replies, peer_replies, opening) = Default::default();
        let mut scene = Scene { network, links, now: 0, own_replies, peer_replies, opening };
        prepare(&mut scene);
        scene.settle();
        scene
    }

    fn settle(&mut self) {
        (0..30).for_each(|_| self.step(10));
    }

    /// Runs until node 1 admits clients. Until then, node 1 ignores the causal dependencies that are attached to
    /// operations.
    fn admitting(mut self) -> Scene {
        self.settle();
        assert!(self.context(CARRIED).workers.is_complete());
        self
    }

    fn context(&self, (node, _): LinkId) -> &Context {
        &self.network.node(node).unwrap().context
    }

    /// Makes node 0 deliver an operation that node 1 never receives, so that later operations from node 0 causally
    /// depend on it.
    fn pass_cause(&self, position: u64) {
        let mut sender = self.context(HOME).workers.causes().link(UNREACHABLE, 0, true);
        sender.collect(position);
        sender.begin_flush();
    }

    /// Lets all frames arrive, and returns how often node 1 has paused a link to wait for a causally earlier operation.
    fn waits(&mut self) -> u64 {
        self.settle();
        self.context(CARRIED).metrics.worker_cause_waits.get()
    }

    /// Submits an emitter's batch with one broadcast to node 0. `place` is set if another node has accepted the batch
    /// before.
    fn submit(&self, number: u64, place: Option<Place>) {
        let mut frames = Vec::new();
        Frame::broadcast(EVERYONE, 0).encode(&mut frames);
        let (id, operations) = (BatchId { emitter: 1, number }, emitted::operations(&frames).unwrap());
        let submission = Submission { id, place, frames: frames.into(), operations, done: oneshot::channel().0 };
        self.context(HOME).workers.emitted().send(Input::Emitter(submission));
    }

    fn step(&mut self, length: Ms) {
        for (kind, mut fields) in self.links.transports.exchange(HOME, self.now).into_iter().flatten() {
            if kind == frames::DIALLED {
                match self.opening.take() {
                    Some(opening) => self.links.transports.open(CARRIED, Transport::Carried(1), opening),
                    None => self.links.open(CARRIED, Transport::Carried(1), hello()),
                }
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
        let link = self.context(CARRIED).workers.links().remove(0);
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

fn dial() -> Frame {
    Frame::new(frames::DIAL).u32(1).u32(1).u64(1 << 20)
}

fn hello() -> serde_json::Value {
    json!({"id": WORKER, "window": 1 << 20, "removals": true})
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

#[test]
fn a_new_link_waits_only_for_dependencies_that_arise_after_its_hello() {
    let mut scene = Scene::prepared(|scene| scene.pass_cause(1)).admitting();
    scene.links.broadcast(EVERYONE, 0);
    assert_eq!((scene.waits(), scene.received()()), (0, 1));
    scene.pass_cause(2);
    scene.links.broadcast(EVERYONE, 1);
    assert_eq!(scene.waits(), 1);
}

#[test]
fn a_link_ignores_causal_dependencies_until_its_resend_has_ended() {
    let mut hello = hello();
    hello["position"] = 2.into();
    hello["backlog"] = json!({"after": 0, "lost": 0});
    let resend = |position, out: &mut Vec<u8>| {
        Event::After(&[(UNREACHABLE, position)]).encode(out);
        Frame::new(frames::RESENT).u64(position).encode(out);
        Frame::broadcast(EVERYONE, 0).encode(out);
    };
    let mut opening = Vec::new();
    Frame::new(frames::HELLO).str(&hello.to_string()).encode(&mut opening);
    resend(1, &mut opening);
    let mut scene = Scene::new().admitting();
    scene.links.send(HOME, &Frame::new(frames::HANG_UP).u32(1).u8(1));
    scene.settle();
    scene.opening = Some(opening);
    scene.links.send(HOME, &dial());
    assert_eq!(scene.waits(), 0);
    for (position, waits) in [(2, 0), (3, 1)] {
        let mut frames = Vec::new();
        resend(position, &mut frames);
        scene.links.transports.send_home(&Frame::new(frames::TO_ONE).u32(1).u8(0).bytes(&frames));
        assert_eq!(scene.waits(), waits, "at position {position}");
    }
}

#[test]
fn a_resent_emitter_batch_gets_no_new_causal_dependencies() {
    let mut scene = Scene::new().admitting();
    scene.pass_cause(1);
    scene.submit(1, Some(Place { feed: u64::from_be_bytes(*b"deadfeed"), after: 0, after_us: 0 }));
    assert_eq!(scene.waits(), 0);
    scene.submit(2, None);
    assert_eq!(scene.waits(), 1);
}

#[test]
fn a_message_for_another_worker_waits_for_its_causal_dependencies() {
    let mut scene = Scene::new().admitting();
    scene.pass_cause(1);
    scene.links.send(CARRIED, &Frame::new(frames::RELAY).str("worker02").bytes(b"message"));
    assert_eq!(scene.waits(), 1);
}

#[test]
fn a_frame_that_changes_what_one_client_receives_waits_for_its_causal_dependencies() {
    let for_client = |kind| Frame::new(kind).u64(1);
    let effects = [
        for_client(frames::WRITE).u8(0).event(1),
        for_client(frames::EMIT).str("socket").u64(0).event(1),
        for_client(frames::JOIN).str("/").list(&["room"]),
        Frame::new(frames::JOIN_HISTORY).u32(2).u64(1).str("/").str("room").str(r#"{"last":1}"#),
        for_client(frames::LEAVE).str("/").list(&["room"]),
        for_client(frames::CLOSE),
    ];
    for (index, effect) in effects.iter().enumerate() {
        let mut scene = Scene::new().admitting();
        scene.pass_cause(1);
        let control = Frame::new(frames::SYNC).u32(1);
        scene.links.send(CARRIED, &control);
        assert_eq!(scene.waits(), 0);
        let mut frames = Vec::new();
        [&control, effect].into_iter().for_each(|frame| frame.encode(&mut frames));
        scene.links.transports.send_home(&Frame::new(frames::TO_ONE).u32(1).u8(0).bytes(&frames));
        assert_eq!(scene.waits(), 1, "effect {index}");
    }
}
