//! Tests of a worker that has lost its link, and of its keys.

use super::*;
use crate::{
    metrics::WorkerLinkEnd,
    runtime::clock,
    worker::{census::Holdings, command::Hello},
};

fn link(number: u64) -> Arc<Link> {
    Arc::new(Link::new(LinkId(number), Hello { id: "lost".into(), ..Hello::default() }, 0))
}

fn after_loss(is_clustered: bool, now: Instant) -> Peers {
    let mut peers = Peers::new(false, is_clustered);
    peers.insert(link(0));
    peers.unlink(LinkId(0), now).unwrap().link.end(WorkerLinkEnd::Closed, "");
    peers
}

#[test]
fn the_keys_of_a_worker_that_no_node_reaches_are_free() {
    let (now, key) = (clock::now(), RouteKey::of(b"open"));
    assert_eq!(after_loss(false, now).remote(key, now), Remote::Free);
    let mut peers = after_loss(true, now);
    assert_eq!(peers.remote(key, now), Remote::Unknown);
    peers.set_census(Arc::new(Census { began: now, remote: Holdings::default(), keepers: BTreeMap::new() }));
    assert_eq!(peers.remote(key, now), Remote::Free);
}

#[test]
fn a_worker_that_another_node_reaches_keeps_the_keys_that_it_has_there() {
    let (now, keys) = (clock::now(), [RouteKey::of(b"open"), RouteKey::of(b"other")]);
    let (mut peers, mut remote, later) = (after_loss(true, now), Holdings::default(), now + UNSEEN_HOLD_TIME);
    remote.add("lost".into(), false, [(keys[0], 1)]);
    let census = |began| Arc::new(Census { began, remote: remote.clone(), keepers: BTreeMap::new() });
    peers.set_census(census(now));
    assert_eq!(keys.map(|key| peers.remote(key, now)), [Remote::Held, Remote::Unknown]);
    peers.set_census(census(later));
    assert_eq!(keys.map(|key| peers.remote(key, now)), [Remote::Held, Remote::Free]);
    assert_eq!(peers.remote(keys[1], now + UNSEEN_HOLD_TIME / 2), Remote::Unknown);
    peers.insert(link(1));
    assert_eq!(keys.map(|key| peers.remote(key, now)), [Remote::Free; 2]);
}

#[test]
fn a_worker_is_gone_only_when_its_last_link_has_ended() {
    let (mut peers, now) = (Peers::default(), clock::now());
    [0, 1].into_iter().for_each(|number| peers.insert(link(number)));
    assert_eq!([0, 1].map(|number| peers.unlink(LinkId(number), now).unwrap().was_last), [false, true]);
}

#[test]
fn an_ended_link_stays_while_it_is_in_use_or_its_frames_can_arrive() {
    let now = clock::now();
    let mut peers = after_loss(false, now);
    peers.insert(link(1));
    assert_eq!(peers.expire(|_| false, now + LATE_MAX / 2), []);
    assert_eq!(peers.expire(|_| true, now + LATE_MAX), []);
    assert_eq!(peers.expire(|_| false, now + LATE_MAX), [LinkId(0)]);
    assert!(peers.is_idle());
}
