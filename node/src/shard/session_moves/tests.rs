//! Tests `SessionMoves` with client requests, moves and timeouts in different orders.

use protocol::{engine::Revision, sid::SidKey};

use super::*;
use crate::runtime::clock;

const POLL: Arrival = Arrival { is_upgrade: false, is_forwarded: true };
const UPGRADE: Arrival = Arrival { is_upgrade: true, is_forwarded: false };
const IDLE_MAX: Duration = Duration::from_secs(90);

fn sid(node: u16) -> Sid {
    Sid::mint(node, 1, 0, Revision::V4, [7; 12], &SidKey::new(b"key"))
}

fn browser() -> Movable {
    let (handshake, time_limit) = (Bytes::from_static(b"GET"), Duration::from_secs(10));
    Movable { handshake, upgrades_at_once: true, may_rely_on_instance: false, time_limit }
}

struct Fixture {
    moves: SessionMoves,
    policy: MovePolicy,
    now: Instant,
}

impl Fixture {
    fn new(session: Result<Movable, RelayCause>) -> Fixture {
        let (mut moves, now) = (SessionMoves::default(), clock::now());
        moves.insert(sid(0), session, now);
        Fixture { moves, policy: MovePolicy::default(), now }
    }

    fn request(&mut self, arrival: Arrival) -> oneshot::Receiver<Destination> {
        let (reply, found) = oneshot::channel();
        self.moves.find((sid(0), true), arrival, reply, &self.policy, self.now);
        found
    }

    fn offer(&mut self) -> Result<Bytes, RelayCause> {
        self.moves.offer(sid(0), &self.policy, self.now)
    }

    fn end_offer(&mut self, opened: Result<Sid, RelayCause>) -> Result<(), RelayCause> {
        self.moves.end_offer(sid(0), opened, IDLE_MAX, self.now)
    }

    fn wait(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.moves.handle_timeout(&self.policy, self.now);
    }

    fn is_empty(&self) -> bool {
        self.moves.entries.is_empty() && self.moves.poll_timeout().is_none() && self.moves.handshake_bytes == 0
    }
}

#[test]
fn held_and_later_requests_follow_a_session_for_as_long_as_its_client_polls() {
    let mut it = Fixture::new(Ok(browser()));
    let mut early = it.request(POLL);
    assert_eq!(it.offer().unwrap(), "GET");
    it.wait(1_500);
    let mut during = it.request(POLL);
    assert!(early.try_recv().is_err() && during.try_recv().is_err());
    assert_eq!(it.end_offer(Ok(sid(1))), Ok(()));
    assert_eq!([early.try_recv(), during.try_recv()], [Ok(Destination::Moved(sid(1))), Ok(Destination::Moved(sid(1)))]);
    for _ in 0..5 {
        it.wait(80_000);
        assert_eq!(it.request(POLL).try_recv(), Ok(Destination::Moved(sid(1))));
    }
    it.wait(90_000);
    assert!(it.is_empty());
}

#[test]
fn a_request_is_held_for_four_times_the_age_of_its_session_within_bounds() {
    for (age, hold) in [(0, 300), (150, 600), (2_000, 1_000), (9_800, 200)] {
        let mut it = Fixture::new(Ok(browser()));
        it.wait(age);
        let mut held = it.request(POLL);
        it.wait(hold - 1);
        assert!(held.try_recv().is_err(), "{age}");
        it.wait(1);
        assert_eq!((held.try_recv(), it.offer()), (Ok(Destination::Here), Err(RelayCause::Late)), "{age}");
    }
}

#[test]
fn a_request_that_is_not_held_keeps_the_session_from_moving() {
    let sticky = Arrival { is_forwarded: false, ..POLL };
    let waiting_client = Movable { upgrades_at_once: false, ..browser() };
    for (session, arrival, cause) in [
        (Ok(browser()), sticky, RelayCause::Late),
        (Ok(waiting_client), POLL, RelayCause::Client),
        (Err(RelayCause::Ticket), POLL, RelayCause::Ticket),
    ] {
        let mut it = Fixture::new(session);
        assert_eq!((it.request(arrival).try_recv(), it.offer()), (Ok(Destination::Here), Err(cause)));
        it.wait(10_000);
        assert!(it.is_empty());
    }
}

#[test]
fn a_session_that_may_rely_on_its_instance_moves_only_after_polls_have_reached_other_nodes() {
    let session = || Ok(Movable { may_rely_on_instance: true, ..browser() });
    let mut it = Fixture::new(session());
    assert_eq!(it.offer(), Err(RelayCause::StickyPolls));
    // Only a poll that reaches another node shows that the balancer is not sticky. The last session's WebSocket does
    // not, so the node that holds the next session serves its poll.
    it.moves.note_ended(sid(0));
    it.moves.insert(sid(0), session(), it.now);
    assert_eq!(it.request(Arrival { is_forwarded: false, ..POLL }).try_recv(), Ok(Destination::Here));

    let mut it = Fixture::new(session());
    (0..3).for_each(|_| drop(it.request(POLL)));
    assert!(!it.policy.spreads_polls() && it.offer().is_ok());

    let mut it = Fixture::new(session());
    (0..2).for_each(|_| it.policy.note_crossed_poll());
    assert!(it.offer().is_ok());
}

#[test]
fn an_upgrade_on_the_first_node_ends_the_hold() {
    let mut it = Fixture::new(Ok(browser()));
    let mut held = it.request(POLL);
    assert_eq!((it.request(UPGRADE).try_recv(), held.try_recv()), (Ok(Destination::Here), Ok(Destination::Here)));
    assert!(it.is_empty());
}

#[test]
fn an_offer_that_has_ended_cannot_be_accepted() {
    type Event = fn(&mut Fixture);
    let events: [(Event, Destination, RelayCause); 5] = [
        (|it| it.wait(2_000), Destination::Here, RelayCause::Unavailable),
        (|it| _ = it.end_offer(Err(RelayCause::Identity)), Destination::Here, RelayCause::Identity),
        (|it| it.moves.note_output(sid(0), it.now), Destination::Here, RelayCause::Late),
        (|it| (0..3).for_each(|_| drop(it.request(POLL))), Destination::Here, RelayCause::Late),
        (|it| it.moves.note_ended(sid(0)), Destination::Unknown, RelayCause::Late),
    ];
    for (event, found, cause) in events {
        let mut it = Fixture::new(Ok(browser()));
        let mut held = it.request(POLL);
        assert!(it.offer().is_ok() && it.offer().is_err());
        event(&mut it);
        assert_eq!((held.try_recv(), it.end_offer(Ok(sid(1)))), (Ok(found), Err(cause)));
    }
}

#[test]
fn a_flood_of_handshakes_fills_a_bounded_table() {
    let mut it = Fixture::new(Ok(browser()));
    let large = || Movable { handshake: Bytes::from_static(&[0; 16 << 10]), ..browser() };
    (1..1_000).for_each(|node| it.moves.insert(sid(node), Ok(large()), it.now));
    assert!(it.moves.handshake_bytes <= HANDSHAKE_BYTES_MAX);
    assert_eq!(it.moves.offer(sid(999), &it.policy, it.now), Err(RelayCause::Unavailable));
    it.wait(10_000);
    assert!(it.is_empty());
}
