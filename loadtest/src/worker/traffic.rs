//! A worker's socket I/O: reading, publishing due messages, and handling connects and disconnects.

use std::rc::Rc;

use rustix::event::epoll::EventFlags;

use super::marker::Marker;
use super::messages::Alert;
use super::peer::{ReadMode, Reason, State};
use super::publishing::{Publication, Publishing};
use super::{Outcome, Worker, content};
use crate::client::advice::PUBLISH_REFUSED;
use crate::client::{Channel, ClientError, Event};
use crate::util::clock;

/// The warning for a server that does not accept permessage-deflate.
const DECLINED: &str = "the server declined permessage-deflate, so WebSocket messages are not compressed; enable \
                        compression on the server";

impl Worker {
    /// Handles an epoll event for one of a peer's sockets.
    pub(super) fn handle_ready(&mut self, index: usize, channel: Channel, flags: EventFlags) {
        let Some(peer) = self.peers.get(index).filter(|peer| peer.state != State::Disconnected) else { return };
        let ending = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
        if !(peer.placement.slow && peer.state == State::Ready) {
            self.read(index, channel, if ending { ReadMode::ToTheEnd } else { ReadMode::All }, usize::MAX);
        } else if ending {
            self.handle_closed(index, "closed by the server", clock::now_ns());
        }
    }

    /// Lets each slow reader read its byte budget for `elapsed_ns`.
    pub(super) fn read_slowly(&mut self, elapsed_ns: u64) {
        let Some(slow) = self.spec.slow.filter(|slow| slow.bytes_per_second > 0) else { return };
        let bytes = (u64::from(slow.bytes_per_second) * elapsed_ns / 1_000_000_000).max(1);
        for turn in 0..self.slow.len() {
            let index = self.slow[turn];
            for channel in Channel::ALL {
                if self.peers[index].state == State::Ready {
                    self.read(index, channel, ReadMode::Once, usize::try_from(bytes).unwrap_or(usize::MAX));
                }
            }
        }
    }

    fn read(&mut self, index: usize, channel: Channel, mode: ReadMode, bytes: usize) {
        let Worker { spec, scratch, receiving, publishing, outcomes, peers, own_publishers, users, .. } = self;
        let is_member = index >= *own_publishers;
        let peer = &mut peers[index];
        let placement = peer.placement;
        let mut publishing = publishing.as_mut().filter(|publishing| publishing.awaits_deliveries());
        let length = scratch.len().min(bytes);
        let read =
            peer.read(channel, mode, &mut scratch[..length], |tracker, event, now_ns| match (event, &mut *users) {
                (Event::Message(packet), Some(users)) => {
                    if let Some(event) = users.assemble(index, packet) {
                        users.receive_probes(index, &event, spec, tracker, receiving, now_ns);
                    }
                    users.handle_event(index, packet, now_ns);
                }
                // A publisher in a room receives messages too, but only those of members are measured.
                (Event::Message(_), None) if !is_member => {}
                (Event::Message(packet), None) => {
                    let marker = receiving.handle_message(spec, placement, tracker, packet, now_ns);
                    if let (Some(publishing), Some(marker)) = (&mut publishing, marker) {
                        publishing.handle_delivery(marker.publisher, marker.seq);
                    }
                }
                (Event::Connected { recovered }, users) => {
                    tracker.sessions().handle_connected(recovered, now_ns);
                    outcomes.push(Outcome::Connected(now_ns, recovered));
                    users.iter_mut().for_each(|users| users.handle_connected(index, recovered, now_ns));
                }
                (Event::Joined { history }, _) => outcomes.push(Outcome::Joined(now_ns, history)),
                (Event::Ack { id, body }, Some(users)) => users.handle_ack(index, id, body, now_ns),
                (Event::Ack { id, body }, None) => {
                    outcomes.push(Outcome::Ack(now_ns, id, spec.dialect.parse_ack(body)));
                }
            });
        let result = read.and_then(|bytes| {
            receiving.handle_bytes(if is_member && !placement.slow { bytes } else { 0 });
            peer.flush(&self.epoll)
        });
        self.handle_outcomes(index);
        self.perform_effects();
        if let Err(error) = result {
            self.handle_closed(index, &error.to_string(), clock::now_ns());
        }
    }

    /// Publishes all messages that are due, and takes the users' steps.
    pub(super) fn publish_due(&mut self) {
        self.run_users();
        let Some(publishing) = &self.publishing else { return };
        if publishing.next_due() == u64::MAX {
            return;
        }
        while let Some(publication) = self.publishing.as_mut().and_then(|it| it.poll_publish(clock::now_ns())) {
            if self.peers[publication.index].state != State::Ready {
                self.publishing.iter_mut().for_each(|publishing| publishing.handle_unsent(&publication));
            } else if let Err(error) = self.publish(&publication) {
                self.handle_closed(publication.index, &error.to_string(), clock::now_ns());
                self.publishing.iter_mut().for_each(|publishing| publishing.handle_unsent(&publication));
            }
        }
    }

    /// Handles a lost connection or failed attempt. [`Ramp`](super::ramp::Ramp) retries peers that are connecting for
    /// the first time; all others follow the reconnect policy.
    pub(super) fn handle_closed(&mut self, index: usize, reason: &str, now_ns: u64) {
        let Some(reason) = &self.close_user(index, reason, now_ns) else { return };
        let Some(peer) = self.peers.get_mut(index).filter(|peer| peer.state != State::Disconnected) else { return };
        if !(peer.placement.slow && peer.state == State::Ready) {
            self.alerts.handle_failure(reason);
        }
        if peer.state == State::Ready {
            self.disconnects += u64::from(!peer.placement.slow);
            self.receiving.handle_disconnect(peer.placement, reason);
            peer.handle_lost(now_ns);
            if index < self.own_publishers {
                self.publishing.iter_mut().for_each(Publishing::shorten_wait);
            }
            return self.churn.handle_lost(index, 0, now_ns);
        }
        // Keep the recovery state for the next attempt.
        peer.abort_attempt();
        // Spread the clients of a failed server over the other servers, as a load balancer would.
        let targets = self.spec.targets.len().max(1);
        let next = (peer.placement.target + 1 + index % (targets - 1).max(1)) % targets;
        match (peer.reason, &mut self.ramp) {
            (Reason::Planned, Some(ramp)) => ramp.handle_failed(index, peer.attempts, reason, now_ns),
            (Reason::Planned, None) => {}
            (Reason::Replacement | Reason::Lost(_), _) => {
                peer.switch_target(next, Rc::clone(&self.endpoints[next]));
                self.churn.handle_lost(index, peer.attempts, now_ns);
            }
        }
    }

    fn handle_outcomes(&mut self, index: usize) {
        let mut outcomes = std::mem::take(&mut self.outcomes);
        for outcome in outcomes.drain(..) {
            match outcome {
                Outcome::Connected(now_ns, recovered) => self.handle_connected(index, recovered, now_ns),
                Outcome::Joined(now_ns, history) => self.handle_joined(index, history, now_ns),
                Outcome::Ack(now_ns, id, ack) => {
                    match ack.refusal.as_deref() {
                        None => {}
                        Some("not_member") if !self.spec.publishers_join => self.alerts.raise(Alert::NotMember),
                        Some(code) => self.alerts.handle_failure(&format!("{PUBLISH_REFUSED}{code}")),
                    }
                    if let Some(publishing) = &mut self.publishing {
                        publishing.handle_ack(index, id, ack, now_ns);
                    }
                }
            }
        }
        self.outcomes = outcomes;
    }

    fn handle_connected(&mut self, index: usize, recovered: bool, now_ns: u64) {
        let peer = &mut self.peers[index];
        let elapsed = now_ns.saturating_sub(peer.since_ns);
        let needs_no_room = index < self.own_publishers && !self.spec.publishers_join;
        if peer.is_compression_declined() {
            self.alerts.raise(Alert::Warning(DECLINED.to_owned()));
        }
        peer.handle_connected(recovered);
        peer.enter(if needs_no_room || recovered { State::Ready } else { State::Joining }, now_ns);
        if needs_no_room {
            peer.attempts = 0;
        }
        match (peer.reason, &mut self.ramp) {
            (Reason::Planned, Some(ramp)) => {
                ramp.handle_connected(elapsed);
                if needs_no_room {
                    ramp.handle_ready();
                }
            }
            (Reason::Planned, None) => {}
            (Reason::Lost(since_ns), _) if recovered => {
                peer.attempts = 0;
                self.churn.handle_connected(elapsed);
                self.churn.handle_recovered(now_ns.saturating_sub(since_ns));
            }
            (Reason::Replacement | Reason::Lost(_), _) => self.churn.handle_connected(elapsed),
        }
    }

    pub(super) fn handle_joined(&mut self, index: usize, history: u32, now_ns: u64) {
        let peer = &mut self.peers[index];
        let elapsed = now_ns.saturating_sub(peer.since_ns);
        peer.enter(State::Ready, now_ns);
        peer.attempts = 0;
        match (peer.reason, &mut self.ramp) {
            (Reason::Planned, Some(ramp)) if index < self.own_publishers => ramp.handle_ready(),
            _ if index < self.own_publishers => {}
            (Reason::Planned, Some(ramp)) => {
                ramp.handle_joined(elapsed, history);
                ramp.handle_ready();
            }
            (Reason::Planned, None) => {}
            (Reason::Replacement, _) => self.churn.handle_joined(elapsed, None),
            (Reason::Lost(since_ns), _) => {
                self.churn.handle_joined(elapsed, Some(now_ns.saturating_sub(since_ns)));
            }
        }
    }

    fn publish(&mut self, publication: &Publication) -> Result<(), ClientError> {
        let Publication { index: slot, publisher, seq, intended_ns } = *publication;
        let Some(run) = self.receiving.run() else { return Ok(()) };
        self.payload.clear();
        let marker = Marker { run, publisher, seq, intended_ns };
        content::put(&mut self.payload, self.spec.content, &marker, self.spec.payload);
        let template = &self.templates[slot];
        let id = if template.acked { seq.to_string() } else { String::new() };
        let (payload, attachment) =
            if template.binary { (&[][..], Some(&*self.payload)) } else { (&*self.payload, None) };
        let parts = [&template.head, id.as_bytes(), &template.middle, payload, &template.tail];
        self.peers[slot].send(&self.epoll, &parts, attachment.as_slice())
    }
}
