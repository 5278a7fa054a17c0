//! The I/O of journeys: performs the effects of the users on their peers, and carries their HTTP requests.

use std::rc::Rc;

use super::messages::{Alert, WorkerEvent};
use super::peer::{Reason, State};
use super::stream::Stream;
use super::users::{Effect, Users};
use super::{Worker, link};
use crate::client::{Call, ClientError, Dialect, Request, Response, Script, advice};
use crate::util::clock;

/// The epoll token of the first user's request. The tokens of the peers' channels are below it.
pub(super) const FIRST_REQUEST: u64 = 1 << 62;
/// The most pauses and timeouts that end between two polls of the sockets.
const TIMERS_AT_ONCE: usize = 64;

impl Worker {
    /// Lets the users take the steps that are due.
    pub(super) fn run_users(&mut self) {
        self.perform_effects();
        for _ in 0..TIMERS_AT_ONCE {
            if !self.users.as_mut().is_some_and(|users| users.handle_timeout(clock::now_ns())) {
                return;
            }
            self.perform_effects();
        }
    }

    pub(super) fn perform_effects(&mut self) {
        while let Some((index, effect)) = self.users.as_mut().and_then(Users::poll_effect) {
            if let Err(reason) = self.perform(index, effect) {
                self.handle_closed(index, &reason, clock::now_ns());
            }
        }
    }

    /// Handles an epoll event for the connection of a user's request.
    pub(super) fn handle_request_ready(&mut self, index: usize) {
        let (Some(users), Some((stream, call))) = (&mut self.users, self.requests.get_mut(&index)) else { return };
        if let Some(response) = exchange(stream, call, &mut self.scratch).transpose() {
            users.handle_response(index, response.map_err(|error| error.to_string()), clock::now_ns());
            self.perform_effects();
        }
    }

    /// Passes the end of a connection to its user. Returns the reason as a report may show it, or `None` if the user
    /// gives up. It does so in its first arrival and, like the official client, when the server refuses it.
    pub(super) fn close_user(&mut self, index: usize, reason: &str, now_ns: u64) -> Option<String> {
        let Some(users) = &mut self.users else { return Some(reason.to_owned()) };
        let peer = self.peers.get_mut(index).filter(|peer| peer.state != State::Disconnected)?;
        let shown = users.redact(index, reason);
        if peer.state != State::Ready && (peer.reason == Reason::Planned || reason.starts_with("refused")) {
            peer.close();
            users.give_up(index, &shown, now_ns);
            return None;
        }
        users.handle_lost(index, now_ns);
        Some(shown)
    }

    /// An error is the reason for which the user's connection ends.
    fn perform(&mut self, index: usize, effect: Effect) -> Result<(), String> {
        let peer = &mut self.peers[index];
        let ramp = self.ramp.as_mut().filter(|_| peer.reason == Reason::Planned);
        match effect {
            Effect::Request(request) => self.start_request(index, request),
            Effect::EndRequest => drop(self.requests.remove(&index)),
            Effect::Connect { namespace, auth, extras } => {
                let script = Script::publisher(&Dialect::Journey, &namespace).with_auth(&auth);
                peer.personalize(Rc::new(script.with_msgpack(self.spec.msgpack)), extras);
                peer.connect(&self.epoll).map_err(|error| error.to_string())?;
            }
            Effect::ConnectTimedOut => return Err("handshake took too long".to_owned()),
            Effect::Send { packet, attachments } => {
                let attachments: Vec<&[u8]> = attachments.iter().map(Vec::as_slice).collect();
                peer.send(&self.epoll, &[packet.as_bytes()], &attachments).map_err(|it| it.to_string())?;
            }
            Effect::Paused => ramp.into_iter().for_each(|ramp| ramp.set_paused(index, true)),
            // A recovered session has been ready since its handshake.
            Effect::Arrived if peer.state != State::Joining => {}
            Effect::Arrived => {
                ramp.into_iter().for_each(|ramp| ramp.set_paused(index, false));
                self.handle_joined(index, 0, clock::now_ns());
            }
            Effect::GaveUp(reason) => {
                peer.close();
                ramp.into_iter().for_each(|ramp| ramp.handle_gave_up(index, &reason));
            }
            Effect::Warn(failure) => self.alerts.raise(Alert::Warning(advice::explain(&failure).unwrap_or(failure))),
            // If the coordinator has gone, the worker ends with its stdin.
            Effect::Trace(line) => drop(link::send(&WorkerEvent::Trace(line))),
        }
        Ok(())
    }

    fn start_request(&mut self, index: usize, request: Request) {
        let (Some(users), peer) = (&mut self.users, &self.peers[index]) else { return };
        match peer.dial(&self.epoll, FIRST_REQUEST + index as u64) {
            Ok(stream) => {
                let call = Call::new(request, &self.endpoints[peer.placement.target].host);
                self.requests.insert(index, (stream, call));
            }
            Err(error) => users.handle_response(index, Err(error.to_string()), clock::now_ns()),
        }
    }
}

/// Reads and writes as much as the socket allows. Returns the response once it is complete.
fn exchange(stream: &mut Stream, call: &mut Call, scratch: &mut [u8]) -> Result<Option<Response>, ClientError> {
    while let Some(length) = stream.read(scratch, |bytes| {
        call.handle_bytes(bytes);
        Ok(())
    })? {
        if let Some(response) = call.poll_response(length == 0)? {
            return Ok(Some(response));
        }
    }
    let written = stream.write(call.output())?;
    call.output().drain(..written);
    Ok(None)
}
