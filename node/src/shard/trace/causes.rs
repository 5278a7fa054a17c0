//! Who has closed a connection and why, in words for an operator.

use std::time::Instant;

use bytesize::ByteSize;
use protocol::engine::session::CloseReason;

use crate::{
    metrics::{self, CauseClass, Credential, Label as _, RejectReason},
    runtime::clock,
    shard::{connection::Connection, env::Env},
    state::NodeState,
    trace::{Actor, Cause},
    worker::link::Link,
};

/// The cause of a close that has received no other explanation.
pub(super) fn of_close(
    env: &Env,
    connection: &Connection,
    reason: CloseReason,
    worker: Option<&Link>,
    now: Instant,
) -> Cause {
    let code = reason.as_str();
    match reason {
        CloseReason::TransportClose | CloseReason::ClientClose => {
            Cause::new(Actor::Client, code, "it closed the connection")
        }
        CloseReason::TransportError => broken(env, connection, now),
        CloseReason::PingTimeout => {
            let seconds = env.settings.session.ping_timeout.as_secs_f64();
            Cause::new(
                CauseClass::PingTimeout,
                code,
                format!("no pong for {seconds} s: the client is offline, asleep or blocked"),
            )
        }
        CloseReason::Rebalanced => worker.and_then(|link| departure(&env.context, link)).unwrap_or_else(|| {
            Cause::new(CauseClass::Move, code, "the client has to reconnect to reach the worker that can serve it")
        }),
        CloseReason::ServerClose => worker
            .and_then(|link| departure(&env.context, link))
            .unwrap_or_else(|| Cause::new(Actor::Application, code, "its code or the HTTP API closed the connection")),
        CloseReason::ParseError
        | CloseReason::SlowConsumer
        | CloseReason::ConnectTimeout
        | CloseReason::Draining
        | CloseReason::RateLimited
        | CloseReason::Unauthorized
        | CloseReason::Overloaded => by_node(reason),
    }
}

/// Whether the client or its network has ended the connection, and not the server.
pub(super) fn is_from_client_side(reason: CloseReason) -> bool {
    use CloseReason::{ClientClose, PingTimeout, TransportClose, TransportError};
    matches!(reason, TransportClose | ClientClose | TransportError | PingTimeout)
}

pub(crate) fn by_node(reason: CloseReason) -> Cause {
    let class = match reason {
        CloseReason::Draining | CloseReason::Rebalanced => CauseClass::Move,
        CloseReason::SlowConsumer => CauseClass::SlowReader,
        CloseReason::TransportClose | CloseReason::ClientClose => CauseClass::Client,
        CloseReason::TransportError => CauseClass::Network,
        CloseReason::PingTimeout => CauseClass::PingTimeout,
        CloseReason::ServerClose => CauseClass::Application,
        CloseReason::ParseError
        | CloseReason::ConnectTimeout
        | CloseReason::RateLimited
        | CloseReason::Unauthorized
        | CloseReason::Overloaded => CauseClass::Limit,
    };
    Cause::new(class, reason.as_str(), metrics::CloseReason::from(reason).description())
}

pub(crate) fn replaced() -> Cause {
    Cause::new(Actor::Client, "replaced", "it has reconnected, and the new connection has taken the session")
}

/// `size` is what is known of the message when it exceeds `max`.
pub(crate) fn too_large(reason: RejectReason, size: Option<u64>, max: usize) -> Cause {
    let shown = |bytes| ByteSize(bytes).display().si();
    let size = size.map(|size| format!(" of {},", shown(size))).unwrap_or_default();
    let limit = if reason == RejectReason::Payload {
        "`maxHttpBufferSize` or `socketio.max_payload`"
    } else {
        "`limits.connect_bytes`"
    };
    Cause::new(Actor::Node, reason.as_str(), format!("a message{size} above {limit} ({})", shown(max as u64)))
}

/// How a client differs from the one whose session it has requested.
pub(crate) fn difference(credential: Credential, cookies: &[String]) -> String {
    let what = match (credential, cookies) {
        (Credential::User, _) => "the user",
        (Credential::Auth, _) => "`auth`",
        (Credential::Query, _) => "the query",
        (Credential::Authorization, _) => "the `Authorization` header",
        (Credential::Cookie, [name]) => &format!("the cookie `{name}`"),
        (Credential::Cookie, [first, second]) => &format!("the cookies `{first}` and `{second}`"),
        (Credential::Cookie, _) => "the cookies",
    };
    format!("{what} changed")
}

fn broken(env: &Env, connection: &Connection, now: Instant) -> Cause {
    let what = if connection.polls() { "a polling request was aborted" } else { "the connection was cut" };
    let idle = env.uptime_seconds(now).saturating_sub(connection.last_input);
    let text = if idle < 2 {
        what.to_owned()
    } else {
        let interval = env.settings.session.ping_interval.as_secs_f64();
        format!(
            "{what} {idle} s after the client's last event; if that time recurs, a proxy's idle timeout is below \
             `pingInterval` ({interval} s)"
        )
    };
    Cause::new(Actor::Network, CloseReason::TransportError.as_str(), text)
}

/// Why a worker is leaving or has left, if it does.
pub(crate) fn departure(node: &NodeState, link: &Link) -> Option<Cause> {
    if link.is_open() {
        return None;
    }
    if !node.shutdown.is_accepting() {
        return Some(by_node(CloseReason::Draining));
    }
    if !link.duty().is_paused() {
        link.exceptions().note_departure(clock::now());
    }
    let name = &link.hello().name;
    let text = match link.exceptions().crash() {
        Some(exception) => format!("the worker {name} has crashed after {exception}"),
        None if link.is_stopping() => {
            return Some(Cause::new(CauseClass::Deploy, "deploy", format!("a deploy or a stop of the worker {name}")));
        }
        None => format!("the worker {name} has crashed, hangs or is unreachable: {}", link.end_message()?),
    };
    Some(Cause::new(CauseClass::Crash, "worker_lost", text))
}
