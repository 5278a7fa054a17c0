//! Tests of the wait for a key, with links that have no worker behind them.

use super::*;
use crate::worker::command::Hello;

const CLAIM: u8 = 23;
const VACATE: u8 = 24;
const GRANT: u8 = 25;
const LOCATE: u8 = 26;

/// One connection that has claimed a key at the new worker, beside an old one.
struct Rig {
    claims: Claims<()>,
    links: [Arc<Link>; 2],
    start: Instant,
    stop_by: Option<Instant>,
    keeps_keys: bool,
}

fn conn() -> ConnId {
    ConnId::new(0, 1)
}

fn key() -> RouteKey {
    RouteKey::of(b"document")
}

impl Rig {
    fn new(old_connections: usize) -> Rig {
        let links = [0, 1].map(|id: u8| {
            let hello = Hello { id: id.to_string(), ..Hello::default() };
            Arc::new(Link::new(LinkId(id.into()), hello, 0))
        });
        (0..old_connections).for_each(|_| links[0].add_connection());
        let (mut claims, start) = (Claims::default(), clock::now());
        claims.note_workers(&links, start);
        claims.insert(conn(), &links[1], &[(key(), "")], (), start);
        Rig { claims, links, start, stop_by: None, keeps_keys: false }
    }

    fn ungranted(old_connections: usize) -> Rig {
        let mut rig = Rig::new(old_connections);
        rig.claims.handle_claimed(LinkId(1), conn(), key(), false);
        assert_eq!((rig.at(0), rig.sent()), (None, [Some(VACATE), Some(CLAIM)]));
        rig
    }

    /// Whether the grant was forced, if there is one after so many seconds.
    fn at(&mut self, seconds: u64) -> Option<bool> {
        self.claims.tick();
        let workers = self.links.iter().zip([self.stop_by, None]);
        let workers = workers.map(|(link, stop_by)| Worker { link, stop_by, keeps_keys: self.keeps_keys });
        let ended = self.claims.next_ended(&workers, |_, _| Remote::Free, self.start + Duration::from_secs(seconds));
        ended.map(|ended| ended.outcome == Outcome::Forced)
    }

    fn output(&self, link: usize) -> Vec<u8> {
        let mut output = Vec::new();
        self.links[link].take_output(&mut output);
        output
    }

    /// The kind of the first frame that each worker was sent since the last call.
    fn sent(&self) -> [Option<u8>; 2] {
        [0, 1].map(|link| self.output(link).get(4).copied())
    }
}

#[test]
fn a_key_that_the_worker_already_has_concerns_no_other_worker() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.at(0), None);
    rig.claims.handle_claimed(LinkId(1), conn(), key(), true);
    assert_eq!((rig.at(0), rig.sent()), (Some(false), [None, Some(CLAIM)]));
}

#[test]
fn the_grant_follows_the_last_reply_and_has_a_higher_number() {
    let (mut rig, highest) = (Rig::ungranted(1), 1u64 << 50);
    rig.claims.handle_vacated(LinkId(0), VacateId::new(0, 1), highest);
    assert_eq!(rig.at(0), Some(false));
    let grant = rig.output(1);
    assert!(grant[4] == GRANT && grant.ends_with(&(highest + 1).to_be_bytes()));
    assert!(rig.claims.is_empty() && rig.claims.requests.is_empty());
}

#[test]
fn a_worker_that_keeps_a_key_is_passed_over_after_its_window_and_a_wait() {
    let mut rig = Rig::ungranted(1);
    assert_eq!([rig.at(14), rig.at(15)], [None, Some(true)]);
    let mut rig = Rig::ungranted(1);
    rig.stop_by = Some(rig.start + Duration::from_secs(30));
    assert_eq!([rig.at(44), rig.at(45)], [None, Some(true)]);
}

#[test]
fn a_worker_that_may_keep_keys_only_after_its_vacate_gets_one_locate() {
    let mut rig = Rig::ungranted(1);
    rig.keeps_keys = true;
    assert_eq!((rig.at(1), rig.sent()), (None, [Some(LOCATE), None]));
    assert_eq!((rig.at(2), rig.sent()), (None, [None, None]));
    rig.claims.handle_kept(LinkId(0), VacateId::new(0, 1));
    let ended = rig.claims.next_ended(&std::iter::empty(), |_, _| Remote::Free, rig.start);
    assert_eq!(
        ended.map(|ended| ended.outcome),
        Some(Outcome::Elsewhere(Candidate { link: LinkId(0), has_grant: true }))
    );
}

#[test]
fn a_silent_worker_delays_a_key_only_if_it_can_have_had_it() {
    let (mut predecessor, mut bystander) = (Rig::ungranted(1), Rig::ungranted(0));
    [&predecessor, &bystander].iter().for_each(|rig| rig.links[0].silence().set_silent(true));
    assert_eq!([predecessor.at(25), bystander.at(5)], [None, Some(false)]);
    predecessor.links[0].silence().set_silent(false);
    assert_eq!(predecessor.at(26), None);
    predecessor.links[0].end(crate::metrics::WorkerLinkEnd::Closed, "");
    assert_eq!(predecessor.at(26), Some(false));
}

#[test]
fn a_key_of_a_worker_that_only_other_nodes_reach_is_never_granted() {
    let mut rig = Rig::ungranted(1);
    let outcomes = [14, 15, 16].map(|seconds| {
        rig.claims.tick();
        let now = rig.start + Duration::from_secs(seconds);
        rig.claims.next_ended(&std::iter::empty(), |_, _| Remote::Held, now).map(|ended| ended.outcome)
    });
    assert_eq!((outcomes, rig.sent()), ([None, Some(Outcome::Unreachable), None], [None, None]));
}
