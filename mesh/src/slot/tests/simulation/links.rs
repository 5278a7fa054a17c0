//! Simulated network events: links that connect and break, and frames and requests in flight.
//!
//! Invariant: a message reaches only the incarnation that it was sent to.

use bytes::Bytes;

use super::{
    Event, Input, Ms, Simulation,
    network::{LinkState, pair},
};

/// The range of times after which an idle link is closed (`Timings::idle` is 5 s).
const IDLE: (Ms, Ms) = (3_500, 6_000);
/// The timeout of a request to a peer.
const REQUEST_TIMEOUT: Ms = 5_000;

impl Simulation {
    /// A random network delay, usually a short one.
    pub(super) fn delay(&mut self) -> Ms {
        let most = match self.rng.below(20) {
            0 => self.plan.delay,
            1..=4 => self.plan.delay / 4,
            _ => 10,
        };
        10 + self.rng.below(most.max(1)) / 10 * 10
    }

    /// Schedules an input from the node's own threads, after a random delay of up to `most`.
    pub(super) fn later(&mut self, at: usize, most: Ms, input: Input) {
        let (incarnation, wait) = (self.nodes[at].generation, 10 + self.rng.below(most) / 10 * 10);
        self.schedule(wait, Event::Later { at, generation: incarnation, input });
    }

    /// Schedules connections between the node and all others.
    pub(super) fn dial_all(&mut self, at: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            self.dial(pair(at, other).0, 1_500);
        }
    }

    fn dial(&mut self, pair: (usize, usize), most: Ms) {
        if self.network.dialling.insert(pair) {
            let wait = 50 + self.rng.below(most);
            self.schedule(wait, Event::Dial(pair));
        }
    }

    /// Opens a link if both nodes are running and can reach each other.
    pub(super) fn dialled(&mut self, (a, b): (usize, usize)) {
        self.network.dialling.remove(&(a, b));
        if !self.nodes[a].is_up() || !self.nodes[b].is_up() {
            return;
        }
        let paused = self.nodes[a].paused.is_some() || self.nodes[b].paused.is_some();
        if paused || self.network.are_partitioned(a, b) {
            return self.dial((a, b), 1_500);
        }
        let incarnations = [self.nodes[a].generation, self.nodes[b].generation];
        if let Some((link, _)) = self.network.link(a, b) {
            if link.generations == incarnations && link.broke.is_none() {
                return;
            }
            // A side that has not noticed the old link's failure learns of it from the new link.
            let id = link.id;
            self.notify_link(a, b, id, LinkState::Down);
            self.notify_link(b, a, id, LinkState::Down);
        }
        let id = self.network.open((a, b), incarnations);
        self.count("links");
        for (at, peer) in [(a, b), (b, a)] {
            let wait = self.rng.below(50);
            self.schedule(wait, Event::NotifyLink { at, peer, link: id, what: LinkState::Up });
        }
    }

    /// Notifies one side that a link is up or down.
    pub(super) fn notify_link(&mut self, at: usize, peer: usize, id: u64, what: LinkState) {
        let up = self.nodes[at].is_up();
        let Some((link, side)) = self.network.link_with_id(at, peer, id) else { return };
        let input = match (link.states[side], what) {
            (LinkState::Nothing, LinkState::Up) => Some(Input::LinkUp { peer, generation: link.generations[1 - side] }),
            (LinkState::Up, LinkState::Down) => Some(Input::LinkDown { peer }),
            (LinkState::Nothing, LinkState::Down) => None,
            (LinkState::Nothing | LinkState::Up | LinkState::Down, _) => return,
        };
        link.states[side] = what;
        // Notify this end only if it is still the process that opened the link; a restarted one never knew of it.
        let mine = link.generations[side];
        let (gone, pair) = (link.states == [LinkState::Down; 2], pair(at, peer).0);
        if let Some(input) = input.filter(|_| up && mine == self.nodes[at].generation) {
            let event = if what == LinkState::Up { "link up" } else { "link down" };
            self.trace.note(self.now, at, event, &[peer as u64], || format!("N{peer}"));
            self.input(at, input);
        }
        if gone && self.network.link(at, peer).is_some_and(|(link, _)| link.id == id) {
            self.network.close(pair);
            self.dial(pair, 1_000);
        }
    }

    /// Breaks a link. Each side notices after its own random delay within `notice`.
    pub(super) fn break_link(&mut self, (a, b): (usize, usize), notice: [(Ms, Ms); 2]) {
        let now = self.now;
        let slack = [self.rng.below(200), self.rng.below(200)];
        let waits = notice.map(|(least, most)| least + self.rng.below(most - least + 1));
        let Some((link, _)) = self.network.link(a, b) else { return };
        if link.broke.is_some() {
            return;
        }
        link.broke = Some(now);
        link.drains = slack.map(|slack| now + slack);
        let id = link.id;
        self.schedule(waits[0], Event::NotifyLink { at: a, peer: b, link: id, what: LinkState::Down });
        self.schedule(waits[1], Event::NotifyLink { at: b, peer: a, link: id, what: LinkState::Down });
    }

    /// Breaks all links of a process that has stopped.
    pub(super) fn lose_links(&mut self, at: usize, clean: bool) {
        for (a, b) in self.network.pairs() {
            if a == at || b == at {
                let other = if clean { (0, 300) } else { (0, IDLE.1) };
                self.break_link((a, b), if a == at { [(0, 0), other] } else { [other, (0, 0)] });
            }
        }
    }

    /// Breaks a link whose idle timeout has expired.
    pub(super) fn idle(&mut self, pair: (usize, usize), id: u64) {
        let (a, b) = pair;
        if self.network.link_with_id(a, b, id).is_some_and(|(link, _)| link.broke.is_none()) {
            self.break_link(pair, [(0, 2_000), (0, 2_000)]);
        }
    }

    /// Schedules the idle timeout of a link that carries no traffic for `lasts`, if that is long enough.
    pub(super) fn schedule_idle_timeout(&mut self, pair: (usize, usize), lasts: Ms) {
        let wait = IDLE.0 + self.rng.below(IDLE.1 - IDLE.0);
        if let Some((link, _)) = self.network.link(pair.0, pair.1)
            && wait < lasts
        {
            let id = link.id;
            self.schedule(wait, Event::Idle { pair, link: id });
        }
    }

    /// Delivers the next frame of a lane, unless the link has lost it.
    pub(super) fn arrive(&mut self, from: usize, to: usize, id: u64, lane: u8) {
        let (now, cut) = (self.now, self.network.is_blocked(from, to));
        let Some((link, side)) = self.network.link_with_id(from, to, id) else { return };
        let there = 1 - side;
        let again = Event::Arrive { from, to, link: id, lane };
        match (link.broke, link.states[there]) {
            // The frame is retransmitted until the partition ends or the link times out.
            (None, _) if cut => return self.schedule(100, again),
            (_, LinkState::Nothing) => return self.schedule(super::TICK, again),
            (_, LinkState::Up | LinkState::Down) => {}
        }
        let frame = link.wires[side][usize::from(lane)].pop_front();
        let lost = link.states[there] == LinkState::Down || link.broke.is_some_and(|_| cut || now > link.drains[there]);
        if let (Some(bytes), false) = (frame, lost) {
            self.input(to, Input::Frame { from, bytes });
        }
    }

    /// Schedules a reply from the node's disk.
    pub(super) fn schedule_disk_reply(&mut self, at: usize, input: Input) {
        let most = if self.nodes[at].store.is_slow(self.now) { 1_500 } else { 30 };
        self.later(at, most, input);
    }

    /// Sends a request to a peer, outside the lanes.
    pub(super) fn send_request(&mut self, at: usize, read: u64, to: usize, body: Bytes) {
        self.trace.note(self.now, at, "requests", &[to as u64, read], || format!("N{to}"));
        self.trace.bytes(&body);
        let lost = self.rng.below(1_000) < self.plan.requests_lost || self.network.is_blocked(at, to);
        if !self.network.is_up(at, to) {
            return self.later(at, 10, Input::Fetched { read, body: None });
        }
        self.tokens += 1;
        let name = self.tokens;
        self.peer_requests.insert(name, (at, self.nodes[at].generation, read));
        self.schedule(REQUEST_TIMEOUT, Event::Reply { name, body: None });
        let (wait, generation) = (self.delay(), self.nodes[to].generation);
        if !lost {
            self.schedule(wait, Event::Later { at: to, generation, input: Input::Request { name, body } });
        }
    }

    pub(super) fn respond(&mut self, at: usize, name: u64, body: Bytes) {
        self.trace.bytes(&body);
        let wait = self.delay();
        let requester = self.peer_requests.get(&name).map(|question| question.0);
        if requester.is_some_and(|requester| !self.network.is_blocked(at, requester)) {
            self.schedule(wait, Event::Reply { name, body: Some(body) });
        }
    }

    pub(super) fn complete_request(&mut self, name: u64, body: Option<Bytes>) {
        if let Some((at, incarnation, read)) = self.peer_requests.remove(&name)
            && self.nodes[at].generation == incarnation
        {
            self.input(at, Input::Fetched { read, body });
        }
    }
}
