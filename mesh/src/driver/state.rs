//! The state of the driver's event loop, and how each input changes it.
//!
//! All membership outputs are performed before the loop sleeps.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use bytes::Bytes;
use quinn::ConnectionError;
use tokio::sync::oneshot;

use super::{context::Context, dialler::Dialler, failure_log::FailureLog, link_tasks, links::Links};
use crate::{
    ClusterKeys, Config, Event, Handler, NodeId, RefusalReason, RotateError, RunError,
    close::{CloseCode, Failure, FailureKind, close},
    endpoint::Transport,
    handshake::{Authenticated, Direction, superseded, twin},
    identity::Identity,
    input::Input,
    link::Link,
    membership::{Membership, Output},
    peers::{Verdict, decide},
    pipe::Pipes,
    rng::SplitMix,
    stats::count,
};

/// The mutable state of the event loop.
pub(super) struct State<H> {
    config: Config,
    dialler: Dialler,
    context: Context<H>,
    membership: Membership,
    links: Links<H>,
    leaving: Option<Leaving>,
    failures: FailureLog,
}

/// The state after this node has announced that it leaves.
struct Leaving {
    /// When to close the links; `None` once they are closed.
    close_at: Option<Instant>,
    waiting: Vec<oneshot::Sender<()>>,
}

impl<H: Handler> State<H> {
    pub(super) fn new(
        config: Config,
        transport: Transport,
        context: Context<H>,
        membership: Membership,
        rng: SplitMix,
    ) -> State<H> {
        let own_addresses = [context.shared.address, membership.identity().addr];
        State {
            dialler: Dialler::new(&config, transport, &context, own_addresses, rng),
            links: Links::new(context.clone()),
            leaving: None,
            failures: FailureLog::default(),
            config,
            context,
            membership,
        }
    }

    /// Performs all pending work and returns the next deadline.
    pub(super) fn perform(&mut self, now: Instant) -> Result<Instant, RunError> {
        while let Some(output) = self.membership.poll_output() {
            self.perform_output(output, now)?;
        }
        if *self.membership.identity() != *self.context.shared.me.load().as_ref() {
            self.context.shared.me.store(Arc::new(self.membership.identity().clone()));
        }
        let mut due = self.membership.poll_timeout();
        match &self.leaving {
            Some(leaving) => due = leaving.close_at.map_or(due, |at| due.min(at)),
            None => due = due.min(self.dialler.perform(now)),
        }
        Ok(due)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.membership.handle_timeout(now);
        self.context.shared.counters.probes_failed.store(self.membership.probes_failed(), Relaxed);
        match &mut self.leaving {
            Some(leaving) => {
                if leaving.close_at.is_some_and(|at| at <= now) {
                    leaving.close_at = None;
                    self.stop("leaving");
                }
            }
            None => self.dialler.handle_timeout(self.links.is_empty(), now),
        }
    }

    pub(super) fn handle_input(&mut self, input: Input, now: Instant) -> Result<(), RunError> {
        match input {
            Input::Authenticated { peer, direction } => self.handle_authenticated(peer, direction, now),
            Input::TwinProbed { peer, direction, earlier, alive } => {
                self.handle_twin_probed(peer, direction, &earlier, alive, now);
            }
            Input::Failed { failure, direction } => return self.handle_failed(failure, direction, now),
            Input::Closed { link, error } => return self.handle_ended(&link, error, now),
            Input::Packet(packet) => {
                if let Err(error) = self.membership.handle_packet(&packet, now) {
                    self.refuse_gossip(&error);
                }
            }
            Input::Roster { body, reply } => self.handle_roster(body, reply, now),
            Input::Seeds(found) => {
                self.dialler.handle_seeds(found, &self.links);
                self.dialler.forget_unlisted(&mut self.membership, &self.links, now);
            }
            Input::Drain => self.membership.handle_drain(now),
            Input::Leave(done) => self.handle_leave(done, now),
            Input::Rotate { keys, done } => self.handle_rotate(&keys, done, now),
        }
        Ok(())
    }

    /// Closes every link, and notifies the handler and the callers waiting in `Mesh::leave`.
    pub(super) fn stop(&mut self, reason: &str) {
        self.links.close_all(reason);
        if reason == "stopping" {
            self.dialler.transport.endpoint().close(CloseCode::Leaving.code(), reason.as_bytes());
        }
        for done in self.leaving.iter_mut().flat_map(|leaving| leaving.waiting.drain(..)) {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
    }

    fn perform_output(&mut self, output: Output, now: Instant) -> Result<(), RunError> {
        match output {
            Output::Send { to, packet } => self.gossip(&to, packet, now),
            Output::PushPull { with } => self.push_pull(with),
            Output::Changed => self.handle_members(now),
            Output::View(view) => {
                tracing::info!(version = view.version, members = ?owners(&view.members), "cluster view");
                self.context.shared.view.store(view.clone());
                self.context.handler.handle(Event::View(view));
            }
            Output::Renewed => count(&self.context.shared.counters.renewals),
            Output::StartedTwice { edition } => {
                return Err(RunError::StartedTwice { node: self.config.node, edition });
            }
        }
        Ok(())
    }

    /// Applies membership changes: updates the dial policy and closes links to replaced incarnations.
    fn handle_members(&mut self, now: Instant) {
        let mut outdated = Vec::new();
        for member in self.membership.peers() {
            let (peer, alive) = (member.id(), member.state() != foca::State::Down);
            let link = self.links.get(peer.node).filter(|link| link.peer.generation < peer.generation);
            outdated.extend(link.cloned());
            self.dialler.peers.handle_member(peer.node, peer.generation, peer.addr, alive, now);
        }
        for link in outdated {
            let later = self.membership.peers().find(|member| member.id().node == link.node());
            let reason = later.map(|later| superseded(later.id(), &link.peer)).unwrap_or_default();
            close(&link.connection, CloseCode::Replaced, &reason);
            self.handle_closed(&link, "replaced by a later process", now);
        }
    }

    fn gossip(&mut self, to: &Identity, packet: Bytes, now: Instant) {
        if let Some(link) = self.links.get(to.node) {
            link.gossip(packet, &self.context.tracker);
            return;
        }
        self.dialler.handle_wanted(to.node, now);
    }

    fn push_pull(&self, with: NodeId) {
        let Some(link) = self.links.get(with) else { return };
        let (inputs, limit) = (self.context.inputs.clone(), self.config.timings.dial_timeout);
        self.context.tracker.spawn(link_tasks::push_pull(inputs, link.clone(), self.membership.roster(), limit));
    }

    fn handle_roster(&mut self, body: Bytes, reply: Option<oneshot::Sender<Bytes>>, now: Instant) {
        if let Err(error) = self.membership.handle_roster(body, now) {
            self.refuse_gossip(&error);
        } else if let Some(reply) = reply {
            // The link may have broken meanwhile.
            let _ = reply.send(self.membership.roster());
        }
    }

    fn refuse_gossip(&self, error: &dyn std::fmt::Display) {
        count(&self.context.shared.counters.gossip_malformed);
        self.context.shared.counters.refusals.count(RefusalReason::Gossip);
        tracing::debug!(%error, "malformed gossip");
    }

    fn handle_authenticated(&mut self, authenticated: Box<Authenticated>, direction: Direction, now: Instant) {
        self.dialler.handle_dialled(direction);
        let peer = &authenticated.hello.identity;
        self.dialler.handle_reached(direction.target().map(|target| target.addr).into_iter().chain([peer.addr]));
        let linked = self.links.get(peer.node);
        let known = self.membership.peers().map(foca::Member::id).find(|known| known.node == peer.node);
        let latest = linked.map(|link| &link.peer).into_iter().chain(known).max_by_key(|known| known.generation);
        let generations = (linked.map(|link| link.peer.generation), known.map(|known| known.generation));
        let verdict = match self.leaving {
            Some(_) => Verdict::Close(CloseCode::Leaving),
            // The handshake may have completed just before a key rotation.
            None if !self.dialler.transport.accepts(&authenticated.connection) => Verdict::Close(CloseCode::Rekeyed),
            None => decide(self.config.node < peer.node, generations.0, generations.1, peer.generation),
        };
        match (verdict, latest, linked) {
            (Verdict::Close(code @ CloseCode::Superseded), Some(later), _) => {
                let reason = superseded(later, peer);
                self.reject(&authenticated, direction, code, &reason, now);
            }
            (Verdict::Close(code), _, _) => self.reject(&authenticated, direction, code, &format!("{code:?}"), now),
            (Verdict::ProbeEarlier, _, Some(earlier)) => {
                let (inputs, roster) = (self.context.inputs.clone(), self.membership.roster());
                self.context.tracker.spawn(link_tasks::probe_earlier(
                    inputs,
                    earlier.clone(),
                    roster,
                    authenticated,
                    direction,
                ));
            }
            (Verdict::Link | Verdict::ProbeEarlier, _, _) => self.link(*authenticated, now),
        }
    }

    /// Handles the probe of a linked node's earlier incarnation, started because a later one connected.
    fn handle_twin_probed(
        &mut self,
        authenticated: Box<Authenticated>,
        direction: Direction,
        earlier: &Arc<Link>,
        alive: bool,
        now: Instant,
    ) {
        let linked = self.links.is_current(earlier);
        if alive && linked {
            let reason = twin(&earlier.peer, &authenticated.hello.identity);
            tracing::error!("{reason}");
            return self.reject(&authenticated, direction, CloseCode::Twin, &reason, now);
        }
        if linked {
            close(&earlier.connection, CloseCode::Replaced, &superseded(&authenticated.hello.identity, &earlier.peer));
            self.handle_closed(earlier, "replaced by a later process", now);
        }
        self.handle_authenticated(authenticated, direction, now);
    }

    fn reject(
        &mut self,
        authenticated: &Authenticated,
        direction: Direction,
        code: CloseCode,
        reason: &str,
        now: Instant,
    ) {
        close(&authenticated.connection, code, reason);
        if let Some(refusal) = Failure::closed_locally(code, reason).refusal {
            self.context.shared.counters.refusals.count(refusal);
        }
        self.dialler.handle_failed(direction, now);
    }

    /// Makes the connection the link to its node.
    fn link(&mut self, authenticated: Authenticated, now: Instant) {
        let Authenticated { connection, hello, control } = authenticated;
        let pipes = Pipes::new();
        let (observed, mut peer) = (hello.observed, hello.identity);
        let remote = connection.remote_address().ip().to_canonical();
        if peer.addr.ip().is_loopback() && !remote.is_loopback() {
            // The peer does not know its external address yet, so use the observed one.
            peer.addr.set_ip(remote);
        }
        let lower = self.config.node < peer.node;
        self.learn_address(observed, now);
        self.dialler.peers.handle_member(peer.node, peer.generation, peer.addr, true, now);
        self.dialler.peers.handle_link_up(peer.node);
        let (link, waiting) = Link::new(peer.clone(), connection, pipes);
        self.dialler.handle_reached([link.remote()]);
        self.links.insert(&link);
        link_tasks::start(&self.context, &link, control, lower, waiting);
        self.membership.handle_link_up(peer, now);
    }

    fn handle_failed(&mut self, failure: Failure, direction: Direction, now: Instant) -> Result<(), RunError> {
        let counters = &self.context.shared.counters;
        count(if direction.target().is_some() { &counters.dials_failed } else { &counters.accepts_failed });
        self.failures.log(&failure, direction, now);
        self.dialler.handle_dialled(direction);
        if let Some(target) = direction.target() {
            self.dialler.handle_unlinked(target.addr, failure.kind);
        }
        self.dialler.handle_failed(direction, now);
        self.check_failure(failure)
    }

    /// Handles the end of a link's connection, whether it was closed by either side or lost.
    fn handle_ended(&mut self, link: &Arc<Link>, error: ConnectionError, now: Instant) -> Result<(), RunError> {
        if let Some(fault) = link.fault() {
            self.context.shared.counters.refusals.count(RefusalReason::Malformed);
            self.handle_closed(link, fault, now);
            return Ok(());
        }
        // A timeout is not counted as a refusal.
        let timed_out = matches!(error, ConnectionError::TimedOut);
        let mut failure = Failure::from(error);
        failure.refusal.take_if(|_| timed_out);
        self.handle_closed(link, &failure.reason, now);
        self.check_failure(failure)
    }

    /// Counts the failure's refusal, if any, and returns an error if another process holds this node's ordinal.
    fn check_failure(&self, failure: Failure) -> Result<(), RunError> {
        if let Some(reason) = failure.refusal {
            self.context.shared.counters.refusals.count(reason);
        }
        let (node, reason) = (self.config.node, failure.reason);
        match failure.kind {
            FailureKind::Superseded => Err(RunError::Superseded { node, reason }),
            FailureKind::Twin => Err(RunError::Twin { node, reason }),
            FailureKind::Unreachable
            | FailureKind::Handshake
            | FailureKind::Refused
            | FailureKind::OtherService
            | FailureKind::Duplicate
            | FailureKind::Ourselves => Ok(()),
        }
    }

    fn handle_rotate(&mut self, keys: &ClusterKeys, done: oneshot::Sender<Result<(), RotateError>>, now: Instant) {
        let rotated = self.dialler.transport.rotate(keys).map_err(RotateError::Certificate);
        if rotated.is_ok() {
            let names: Vec<_> = keys.iter().map(crate::ClusterKey::name).collect();
            tracing::info!(keys = ?names, "cluster keys changed");
            self.context.shared.keys.store(Arc::new(keys.clone()));
            let is_proven = |link: &Link| link.proven_key.load().as_deref().is_some_and(|name| names.contains(name));
            let old =
                self.links.iter().filter(|link| !self.dialler.transport.accepts(&link.connection) && !is_proven(link));
            for link in old.cloned().collect::<Vec<_>>() {
                const REASON: &str = "the cluster key it came with is not accepted any more";
                close(&link.connection, CloseCode::Rekeyed, REASON);
                self.handle_closed(&link, REASON, now);
            }
        }
        // The caller may have stopped waiting.
        let _ = done.send(rotated);
    }

    fn handle_closed(&mut self, link: &Arc<Link>, reason: &str, now: Instant) {
        if self.links.remove(link, reason) {
            self.dialler.peers.handle_link_down(link.node(), now);
            if self.links.is_empty() {
                self.dialler.seeds.handle_alone(now);
            }
        }
    }

    fn handle_leave(&mut self, done: oneshot::Sender<()>, now: Instant) {
        let leaving = self
            .leaving
            .get_or_insert_with(|| Leaving { close_at: Some(now + self.config.timings.leave), waiting: Vec::new() });
        if leaving.close_at.is_some() {
            leaving.waiting.push(done);
            self.membership.handle_leave(now);
        } else {
            // The node has already left.
            let _ = done.send(());
        }
    }

    /// Adopts the address that a peer on another machine observes, if none was configured.
    fn learn_address(&mut self, observed: SocketAddr, now: Instant) {
        let guessed = self.config.advertise.is_none() && self.config.listen.ip().is_unspecified();
        let local = self.membership.identity().addr.ip().is_loopback();
        if guessed && local && !observed.ip().is_loopback() {
            tracing::info!(address = %observed.ip(), "advertising the address that peers observe");
            self.membership.handle_address(observed.ip(), now);
            self.dialler.handle_own_address(self.membership.identity().addr);
        }
    }
}

fn owners(members: &[crate::Member]) -> Vec<u16> {
    members.iter().map(|member| member.node.0).collect()
}
