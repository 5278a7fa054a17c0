//! A burst on a carried link. The chat sends too evenly to show its order, or that its end leaves without further traffic.

use serde_json::json;

use super::{
    frames::{self, Frame},
    network::Network,
    plan::{Plan, Scenario},
    worker_link::Links,
    worker_transport::Transport,
};
use crate::{
    runtime::{clock, simulated},
    worker::REVISION,
};

const WORKER: &str = "worker01";
/// These fill the window of a stream several times.
const REQUESTS: u32 = 400;

#[test]
fn a_burst_reaches_the_peer_whole_and_in_order() {
    simulated::begin(0, clock::now());
    let (mut network, mut links) = (Network::new(Plan::new(Scenario::Streams, 0).features), Links::default());
    let (home, carried, hello) = ((0, 0), (1, 0), json!({"id": WORKER, "window": 1 << 20, "revision": REVISION}));
    network.step(0);
    let node = network.node(home.0).unwrap();
    node.supervise(WORKER);
    links.open(home, Transport::Direct(node.accept_link(home.0)), hello.clone());
    links.transports.set_home(home);
    links.send(home, &Frame::new(frames::DIAL).u32(1).u32(1).u64(1 << 20));
    let mut replies = Vec::new();
    // The test ends before the worker's first ping, which would make the carrier write again.
    for now in (10..900).step_by(10) {
        for (kind, mut fields) in links.transports.exchange(home, now).unwrap() {
            if kind == frames::DIALLED {
                links.open(carried, Transport::Carried(1), hello.clone());
                for request in (0..REQUESTS).step_by(2) {
                    links.send_to_all(&Frame::new(frames::SYNC).u32(request));
                    links.send(carried, &Frame::new(frames::SYNC).u32(request + 1));
                }
            } else if kind == frames::FROM_ONE {
                assert_eq!(fields.u32(), 1);
                replies.extend(fields.enclosed().filter(|it| it.0 == frames::REPLY).map(|mut it| it.1.u32()));
            }
        }
        simulated::advance(10);
        network.step(now);
    }
    assert_eq!(replies, Vec::from_iter(0..REQUESTS));
}
