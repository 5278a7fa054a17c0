//! Tests of the ways in which a worker returns, or fails to.

use super::*;
use crate::runtime::clock;

const WORKER: &str = "worker01";

/// The node has the operations up to 10, and an `EMIT` at 12.
fn unlinked() -> (Continuity, Instant) {
    let (mut continuity, now) = (Continuity::default(), clock::now());
    continuity.unlink(WORKER, Reached { last: 12, shared: 10 }, now);
    (continuity, now)
}

fn hello(backlog: Option<Backlog>) -> Hello {
    Hello { id: WORKER.into(), position: 20, backlog, ..Hello::default() }
}

fn start(mut continuity: Continuity, mut hello: Hello) -> (Start, u64) {
    continuity.link(&mut hello, true);
    (hello.start, hello.position)
}

#[test]
fn a_link_continues_after_what_the_node_has() {
    let with = |after, lost| start(unlinked().0, hello(Some(Backlog { after, lost, notices: None })));
    assert_eq!(with(4, 0), (Start::Continued { after: 12, upto: 20 }, 10));
    // The node has received what the worker has dropped, and only the confirmation was lost.
    assert_eq!(with(10, 10), (Start::Continued { after: 12, upto: 20 }, 10));
    // Only `PARK` frames are missing. The journal must not claim to have them.
    assert_eq!(with(15, 10), (Start::Continued { after: 15, upto: 20 }, 15));
    assert_eq!(with(13, 13), (Start::Gap, 20));
}

#[test]
fn a_node_that_has_started_has_a_gap_only_once_it_admits_clients() {
    let with = |lost| hello(Some(Backlog { after: 7, lost, notices: None }));
    assert_eq!(start(Continuity::default(), with(0)), (Start::Continued { after: 7, upto: 20 }, 7));
    assert_eq!(start(Continuity::default(), with(7)), (Start::Gap, 20));
    let mut early = with(7);
    Continuity::default().link(&mut early, false);
    assert_eq!((early.start, early.position), (Start::Continued { after: 7, upto: 20 }, 7));
}

#[test]
fn a_worker_without_a_backlog_leaves_a_gap_if_it_has_broadcast() {
    assert_eq!(start(unlinked().0, hello(None)).0, Start::Gap);
    assert_eq!(start(unlinked().0, Hello { visible: Some(10), ..hello(None) }).0, Start::Fresh);
    assert_eq!(start(Continuity::default(), hello(None)).0, Start::Fresh);
    assert_eq!(start(Continuity::default(), Hello { partial: true, ..hello(None) }).0, Start::Gap);
}

#[test]
fn an_absent_worker_is_awaited_for_as_long_as_it_keeps_its_operations() {
    let (continuity, now) = unlinked();
    assert!(continuity.awaits_return(now) && !continuity.awaits_return(now + RETURN_TIMEOUT));
}
