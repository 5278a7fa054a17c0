//! A session's handshake as another node needs it, and the rules for which sessions may move.
//!
//! A move runs the application's *guards* (its middleware and `allowRequest`) twice. That is harmless for middleware,
//! which a stock server runs for every request of a session. It may harm a guard that counts requests, or that spends a
//! one-time ticket.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderValue, Request, header};
use protocol::engine::{Revision, session::SessionConfig};
use serde::{Deserialize, Serialize};

use super::Step;
use crate::{
    config::MoveSessions,
    metrics::RelayCause,
    net::{cookies, query::Query},
    runtime::clock,
    server::{
        remote_addr::{Ends, RemoteAddr},
        websocket::is_upgrade,
    },
    shard::session_moves::Movable,
    state::{NodeState, admission::NewSession, peer_call::json},
    worker::verdict::{Acceptance, Findings},
};

/// The largest encoded handshake with which a session can move, because it must fit into one frame between nodes.
const BYTES_MAX: usize = 16 << 10;
/// Substrings of the user agents of browsers, Node.js, Android, iOS and `loadtest`. These clients open the WebSocket
/// together with their first polling requests. Other clients first wait for the replies, so holding their requests
/// until the WebSocket arrives would only delay them.
const UPGRADE_AT_ONCE: [&str; 5] = ["mozilla/", "node", "okhttp", "cfnetwork", "loadtest"];
/// The parameters that Engine.IO itself puts into a query.
const ENGINE_PARAMETERS: [&str; 4] = ["EIO", "transport", "t", "b64"];
/// A header whose name contains one of these may carry a one-time credential, which a second check of the handshake
/// would reject.
const TICKET_HEADERS: [&str; 10] =
    ["auth", "token", "ticket", "nonce", "otp", "key", "secret", "signature", "csrf", "xsrf"];

/// A polling handshake as the session's original node received it. Another node repeats it to take over the session.
#[derive(Serialize, Deserialize)]
pub(in crate::server) struct FirstRequest {
    peer: IpAddr,
    secure: bool,
    /// The remote and the local end of the connection.
    ends: Option<(SocketAddr, SocketAddr)>,
    target: String,
    /// The request's headers. Each byte of a value is stored as one character, so that values which are not UTF-8
    /// survive JSON.
    headers: Vec<(String, String)>,
    /// The settings that the client has received in Engine.IO's open packet, and relies on.
    announced: Announced,
    /// What the application's middleware did with the request on the session's original node.
    findings: Findings,
}

#[derive(Serialize, Deserialize, PartialEq, Eq)]
struct Announced {
    ping_interval_ms: u128,
    ping_timeout_ms: u128,
    max_payload: usize,
    websocket: bool,
}

impl Announced {
    fn of(session: &SessionConfig) -> Announced {
        Announced {
            ping_interval_ms: session.ping_interval.as_millis(),
            ping_timeout_ms: session.ping_timeout.as_millis(),
            max_payload: session.max_payload,
            websocket: session.websocket_upgrade,
        }
    }
}

impl FirstRequest {
    /// Copies a handshake, so that another node can repeat it. Call it before the forwarding headers are rewritten.
    /// Returns `None` if the session cannot move at all.
    pub(in crate::server) fn capture<B>(node: &NodeState, remote: RemoteAddr, request: &Request<B>) -> Option<Self> {
        let settings = node.settings();
        let may_move = node.mesh.is_some()
            && settings.config.cluster.move_sessions != MoveSessions::Never
            && settings.session.websocket_upgrade
            && !is_upgrade(request.headers())
            && Query::parse(request.uri().query()?).revision() == Some(Revision::V4);
        may_move.then(|| FirstRequest::new(remote, request, &settings.session))
    }

    fn new<B>(remote: RemoteAddr, request: &Request<B>, session: &SessionConfig) -> FirstRequest {
        let text = |value: &HeaderValue| value.as_bytes().iter().copied().map(char::from).collect();
        FirstRequest {
            peer: remote.address,
            secure: remote.secure,
            ends: remote.ends.map(|ends| (ends.remote, ends.local)),
            target: request.uri().to_string(),
            headers: request.headers().iter().map(|(name, value)| (name.to_string(), text(value))).collect(),
            announced: Announced::of(session),
            findings: Findings::default(),
        }
    }

    /// Decides whether the session of an accepted handshake may move to another node. `acceptance` is the worker's
    /// reply, or `None` if the node runs without workers.
    pub(in crate::server) fn into_movable<B>(
        mut self,
        node: &NodeState,
        request: &Request<B>,
        session: &NewSession,
        acceptance: Option<&Acceptance>,
    ) -> Result<Movable, RelayCause> {
        let settings = node.settings();
        self.findings = findings(request, acceptance)?.ignoring(&settings.config.cluster.move_ignored_properties);
        let is_cautious = settings.config.cluster.move_sessions != MoveSessions::Always;
        if is_cautious {
            check_repeatable(request, &self.findings)?;
        }
        // The application may keep per-user state in this instance's memory, which a move would lose. That is ruled out
        // if its middleware has loaded a web session: the move then requires the other instance to load the same one,
        // which proves that they share a session store. It is also ruled out if sockets move to their keys anyway.
        let is_portable = self.findings.session || settings.config.workers.has_late_keys();
        let may_rely_on_instance = is_cautious && acceptance.is_some() && !is_portable;
        if node.move_policy.is_paused(clock::now()) {
            return Err(RelayCause::Identity);
        }
        let handshake = json(&Step::Handshake(Box::new(self)));
        if handshake.len() > BYTES_MAX {
            return Err(RelayCause::Unavailable);
        }
        Ok(Movable {
            handshake: handshake.into(),
            // Do not wait for a Python client's WebSocket. That client polls only if it cannot upgrade, and allows just
            // one second for its CONNECT.
            upgrades_at_once: !session.is_python && upgrades_at_once(request),
            may_rely_on_instance,
            // Allow a move only early in the session. The client's timeouts run from the first handshake, while those
            // of the replacement session start only at the move.
            time_limit: settings.session.ping_timeout.min(settings.config.socketio.connect_timeout) / 2,
        })
    }

    /// Rebuilds the handshake request and its remote address on this node. `None` if it is malformed, or this node's
    /// `session` settings differ from those that the client was sent.
    pub(super) fn rebuild(&self, session: &SessionConfig) -> Option<(RemoteAddr, Request<()>)> {
        let mut request = Request::get(&self.target);
        for (name, value) in &self.headers {
            request = request.header(name, value.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>().ok()?);
        }
        let ends = self.ends.map(|(remote, local)| Ends { remote, local });
        let remote = RemoteAddr { address: self.peer, secure: self.secure, ends };
        (self.announced == Announced::of(session)).then_some(remote).zip(request.body(()).ok())
    }

    /// Whether repeating this handshake on another node runs the application's middleware or `allowRequest` again.
    pub(super) fn is_guarded(&self) -> bool {
        self.findings.guarded || self.findings.once
    }

    /// Checks that the application's middleware had the same result on this node as on the session's original node.
    /// Otherwise records which request properties differ.
    pub(super) fn compare<B>(
        &self,
        node: &NodeState,
        request: &Request<B>,
        acceptance: Option<&Acceptance>,
    ) -> Result<(), RelayCause> {
        let second = match findings(request, acceptance) {
            Ok(findings) => findings.ignoring(&node.settings().config.cluster.move_ignored_properties),
            // The original node set no new cookie. If this node sets one, its application does not know the client's
            // session, so the identities differ.
            Err(RelayCause::Cookie) => return Err(RelayCause::Identity),
            Err(cause) => return Err(cause),
        };
        if second.agree_with(&self.findings) {
            return Ok(());
        }
        node.move_policy.note_differences(second.differences(&self.findings));
        Err(RelayCause::Identity)
    }
}

/// What the application's middleware did with an accepted handshake. Fails if the response sets a new cookie, because
/// the cookie may refer to state on this node, and the client gets only one node's response.
fn findings<B>(request: &Request<B>, acceptance: Option<&Acceptance>) -> Result<Findings, RelayCause> {
    let Some(Acceptance { headers, findings }) = acceptance else { return Ok(Findings::default()) };
    let findings = findings.clone().ok_or(RelayCause::Version)?;
    let is_known = |line: &HeaderValue| cookies::sent(request).any(|pair| pair == cookies::set_by(line));
    if headers.get_all(header::SET_COOKIE).iter().all(is_known) { Ok(findings) } else { Err(RelayCause::Cookie) }
}

/// Checks that the application can safely check this handshake a second time. Fails if `allowRequest` or a similar
/// check has run, or if middleware has run and the request may carry a one-time credential.
fn check_repeatable<B>(request: &Request<B>, findings: &Findings) -> Result<(), RelayCause> {
    let mut parameters = request.uri().query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let is_own = |pair: &str| !ENGINE_PARAMETERS.contains(&pair.split_once('=').map_or(pair, |(name, _)| name));
    let mut names = request.headers().keys().map(http::HeaderName::as_str);
    let may_have_ticket =
        parameters.any(is_own) || names.any(|name| TICKET_HEADERS.iter().any(|part| name.contains(part)));
    if findings.once {
        Err(RelayCause::AllowRequest)
    } else if may_have_ticket && findings.guarded {
        Err(RelayCause::Ticket)
    } else {
        Ok(())
    }
}

fn upgrades_at_once<B>(request: &Request<B>) -> bool {
    let Some(agent) = request.headers().get(header::USER_AGENT) else { return false };
    let agent = String::from_utf8_lossy(agent.as_bytes()).to_ascii_lowercase();
    UPGRADE_AT_ONCE.iter().any(|part| agent.contains(part))
}

#[cfg(test)]
mod tests;
