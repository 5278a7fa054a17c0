//! Admission control: permits for accepted sockets and for new sessions.
//!
//! Invariants:
//! - A permit is released by dropping it, on any thread.
//! - A refused client holds nothing, and has affected only the rate limit of its address.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use http::{HeaderMap, HeaderName, Request, header};
use parking_lot::Mutex;
use protocol::engine::Revision;

use crate::{
    auth::handshake::Headers,
    metrics::RejectReason,
    net::query::Query,
    policy::credentials::HandshakeCredentials,
    runtime::{clock, random},
    state::{
        http_connections::{HttpConnection, HttpConnections},
        ip_limits::{Addresses, Client, Excess, Kind, dominates},
        settings::SharedSettings,
    },
    worker::ConnId,
};

/// The response text for clients whose address is temporarily barred.
pub(crate) const BARRED: &str = "clients from your address were refused too often; try again in a minute\n";

/// How long descriptors count as scarce after a socket has got one of the last.
const SCARCE_FOR: Duration = Duration::from_secs(5);

/// The permit of one session, which counts against the limits of the node and of the client's address.
pub(crate) struct SessionPermit {
    permits: Arc<Permits>,
    client: Option<Client>,
    /// The fingerprint of any credentials in the session's first request, for counting failed authentications.
    fingerprint: u64,
    /// The credentials in that request, for connection state recovery.
    credentials: HandshakeCredentials,
}

/// An admitted client: its permit, the random part of its session id and the details of its first request.
pub(crate) struct NewSession {
    pub(crate) permit: SessionPermit,
    pub(crate) random: [u8; 12],
    pub(crate) address: IpAddr,
    /// The visitor behind a proxy that is not trusted. Only the trace may use it.
    pub(crate) forwarded_for: Option<IpAddr>,
    /// The headers of the first request that handlers need.
    pub(crate) headers: Headers,
    /// The query of the first request, for Socket.IO 1 and 2 clients, which pass their parameters there.
    pub(crate) legacy_query: Option<Box<str>>,
    /// Whether the client accepts any number of packets in a polling response.
    pub(crate) long_responses: bool,
    /// Whether the client is python-engineio, which does not reconnect after a close packet.
    pub(crate) is_python: bool,
    /// Whether the client uses OkHttp. The Java and Android client does, and does not notice a close frame.
    pub(crate) is_okhttp: bool,
    /// In worker mode, the handshake that a worker has accepted.
    pub(crate) worker: Option<ConnId>,
    /// Whether the session has moved here from another node, which has already counted the client.
    pub(crate) is_moved: bool,
}

/// The permit of an HTTP connection, held until it closes or is upgraded to a WebSocket.
pub(crate) struct HttpPermit {
    permits: Arc<Permits>,
    client: Option<Client>,
    /// Whether the connection counts against its address only during a request.
    counts_requests: bool,
    key: usize,
    connection: Arc<HttpConnection>,
}

/// The permit of a request, held until the end of its response or its tunnel. Without one, a connection is idle.
pub(crate) struct RequestPermit {
    permits: Arc<Permits>,
    client: Option<Client>,
    connection: Arc<HttpConnection>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionError {
    /// The node has reached `limits.connections`.
    Full,
    Stopping,
    Memory,
    Descriptors,
    /// The client's address exceeds a limit.
    Address(Excess),
}

impl AdmissionError {
    /// The label of this refusal in the metrics.
    pub(crate) fn reason(self) -> RejectReason {
        match self {
            AdmissionError::Full => RejectReason::Connections,
            AdmissionError::Stopping => RejectReason::Draining,
            AdmissionError::Memory => RejectReason::Memory,
            AdmissionError::Descriptors => RejectReason::Descriptors,
            AdmissionError::Address(Excess::Open) => RejectReason::PerIp,
            AdmissionError::Address(Excess::Rate) => RejectReason::PerIpRate,
            AdmissionError::Address(Excess::Barred) => RejectReason::FailedAuth,
        }
    }

    /// The HTTP status and response text for the refused client.
    pub(crate) fn response(self) -> (u16, &'static str) {
        match self {
            AdmissionError::Full => (503, "this node has as many connections as it may have\n"),
            AdmissionError::Stopping => (503, "this node stops; others go on\n"),
            AdmissionError::Memory => (503, "this node is short of memory\n"),
            AdmissionError::Descriptors => (503, "this node is short of descriptors\n"),
            AdmissionError::Address(Excess::Open) => (429, "your address has as many connections as it may have\n"),
            AdmissionError::Address(Excess::Rate) => (429, "connections from your address come too fast\n"),
            AdmissionError::Address(Excess::Barred) => (429, BARRED),
        }
    }
}

/// Counts the sessions and HTTP connections of the node, in total and by client address, and issues a permit for each.
pub(crate) struct Permits {
    live: SharedSettings,
    addresses: Addresses,
    http: HttpConnections,
    descriptors_scarce_until: Mutex<Option<Instant>>,
    /// The number of open connections on all shards, including those still being opened.
    connections: AtomicUsize,
    /// The headers of a connection's first request that are kept for the handler.
    headers: Vec<HeaderName>,
}

impl Permits {
    /// Starts without connections. Each session keeps the values of `headers` from its first request.
    pub(crate) fn new(live: SharedSettings, headers: Vec<HeaderName>) -> Arc<Permits> {
        let addresses = Addresses::new(&live.load().config.limits);
        Arc::new(Permits {
            live,
            addresses,
            http: HttpConnections::default(),
            descriptors_scarce_until: Mutex::default(),
            connections: AtomicUsize::new(0),
            headers,
        })
    }

    /// Open connections of all shards.
    pub(crate) fn open_connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// The limits per client address.
    pub(crate) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    pub(super) fn http(&self) -> &HttpConnections {
        &self.http
    }

    pub(super) fn note_scarce_descriptors(&self, now: Instant) {
        *self.descriptors_scarce_until.lock() = Some(now + SCARCE_FOR);
    }

    pub(super) fn has_scarce_descriptors(&self, now: Instant) -> bool {
        self.descriptors_scarce_until.lock().is_some_and(|until| now < until)
    }

    /// Whether an address has so many of the sessions that a shortage leaves the remaining room to the others.
    pub(super) fn must_yield(&self, address: IpAddr) -> bool {
        !self.live.load().config.is_set_by_operator("limits.per_ip")
            && dominates(address, self.addresses.sessions(address), self.open_connections())
    }

    /// Acquires a permit for a new session.
    pub(super) fn admit<T>(
        self: &Arc<Permits>,
        address: IpAddr,
        request: &Request<T>,
        now: Instant,
    ) -> Result<NewSession, AdmissionError> {
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        let mut permit = SessionPermit {
            permits: self.clone(),
            client: None,
            fingerprint: 0,
            credentials: HandshakeCredentials::default(),
        };
        if before >= self.live.load().config.limits.connections {
            return Err(AdmissionError::Full);
        }
        if !self.live.load().config.is_presumed_proxy(address) {
            permit.client = self.addresses.enter(address, Kind::Session, now).map_err(AdmissionError::Address)?;
        }
        let mut random = [0; 12];
        random::fill(&mut random).map_err(|_| AdmissionError::Full)?;
        let query = request.uri().query().unwrap_or_default();
        let old = (Query::parse(query).revision() == Some(Revision::V3)).then(|| query.into());
        if permit.client.is_some() {
            let headers: Vec<_> = self.headers.iter().flat_map(|name| request.headers().get_all(name)).collect();
            let parameters: Vec<_> = query.split('&').filter(|pair| !pair.starts_with("t=")).collect();
            permit.fingerprint = self.addresses.fingerprint((headers, parameters));
        }
        permit.credentials = HandshakeCredentials::of(request, &self.live.load().ignored_cookies);
        let long_responses = accepts_long_responses(query);
        Ok(NewSession {
            worker: None,
            is_moved: false,
            forwarded_for: None,
            long_responses,
            is_python: is_python(query, request.headers()),
            is_okhttp: is_okhttp(request.headers()),
            permit,
            random,
            address,
            headers: Headers::of_request(&self.headers, request),
            legacy_query: old,
        })
    }

    /// Acquires a permit for an accepted socket. A trusted proxy has no limit, because its clients are counted by their
    /// forwarded addresses.
    pub(crate) fn admit_socket(
        self: &Arc<Permits>,
        address: IpAddr,
        now: Instant,
    ) -> Result<HttpPermit, AdmissionError> {
        let config = &self.live.load().config;
        let is_proxy = config.is_proxy(address);
        // A browser keeps six idle connections to a site, so a school would soon reach the default limits.
        let has_pages = config.server.upstream.is_some() || config.workers.serve_http;
        let is_configured =
            config.is_set_by_operator("limits.per_ip") || config.is_set_by_operator("limits.per_ip_rate");
        let counts_requests = has_pages && !is_configured && !is_proxy;
        let client = if is_proxy || counts_requests {
            None
        } else {
            self.addresses.enter(address, Kind::Socket, now).map_err(AdmissionError::Address)?
        };
        let (key, connection) = self.http.insert(address, now);
        Ok(HttpPermit { permits: self.clone(), client, counts_requests, key, connection })
    }
}

/// Whether the handshake is from a client other than python-engineio, which rejects responses of more than 16 packets.
/// That client's cache-busting parameter `t` is a decimal fraction or absent; the JavaScript client's is a short random
/// word.
fn accepts_long_responses(query: &str) -> bool {
    query.split('&').any(|pair| pair.starts_with("t=") && !pair.contains('.'))
}

/// Recognizes python-engineio by its parameter `t` or, because that can be turned off, by its HTTP libraries.
fn is_python(query: &str, headers: &HeaderMap) -> bool {
    let agent = user_agent(headers);
    let is_fraction = |time: &str| time.contains('.') && time.parse::<f64>().is_ok();
    query.split('&').filter_map(|pair| pair.strip_prefix("t=")).any(is_fraction)
        || agent.starts_with("python-requests/")
        || agent.contains(" aiohttp/")
}

/// Recognizes OkHttp by its user agent, also where an application has added its own name.
fn is_okhttp(headers: &HeaderMap) -> bool {
    const NAME: &[u8] = b"okhttp";
    user_agent(headers).as_bytes().windows(NAME.len()).any(|part| part.eq_ignore_ascii_case(NAME))
}

fn user_agent(headers: &HeaderMap) -> &str {
    headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default()
}

impl SessionPermit {
    pub(crate) fn credentials(&self) -> &HandshakeCredentials {
        &self.credentials
    }

    pub(crate) fn forget_cookie_names(&mut self) {
        self.credentials.forget_cookie_names();
    }

    /// Records the headers of the response to the session's first request, which may set cookies.
    pub(crate) fn note_response<T>(&mut self, request: &Request<T>, response: &HeaderMap) {
        let now = UNIX_EPOCH + Duration::from_micros(clock::wall_us());
        self.credentials.note_response(request, response, &self.permits.live.load().ignored_cookies, now);
    }

    /// Records a failed authentication with this `auth` object against the client's address.
    pub(crate) fn record_auth_failure(&self, auth: Option<&str>, now: Instant) {
        if let Some(client) = self.client {
            self.permits.addresses.fail(client, (self.fingerprint, auth), now);
        }
    }

    /// Whether the client's address is barred after too many failed authentications.
    pub(crate) fn is_barred(&self, now: Instant) -> bool {
        self.client.is_some_and(|client| self.permits.addresses.is_barred(client, now))
    }
}

impl Drop for SessionPermit {
    fn drop(&mut self) {
        self.permits.connections.fetch_sub(1, Ordering::Relaxed);
        if let Some(client) = self.client {
            self.permits.addresses.leave(client, Kind::Session);
        }
    }
}

impl HttpPermit {
    pub(crate) fn connection(&self) -> &HttpConnection {
        &self.connection
    }

    /// Acquires a permit for the connection's next request.
    pub(crate) fn admit_request(&self, now: Instant) -> Result<RequestPermit, AdmissionError> {
        let client = if self.counts_requests {
            self.permits
                .addresses
                .enter(self.connection.address(), Kind::Request, now)
                .map_err(AdmissionError::Address)?
        } else {
            None
        };
        self.connection.set_busy();
        Ok(RequestPermit { permits: self.permits.clone(), client, connection: self.connection.clone() })
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.connection.set_idle(clock::now());
        if let Some(client) = self.client {
            self.permits.addresses.leave(client, Kind::Request);
        }
    }
}

impl Drop for HttpPermit {
    fn drop(&mut self) {
        self.permits.http.remove(self.key);
        if let Some(client) = self.client {
            self.permits.addresses.leave(client, Kind::Socket);
        }
    }
}

/// A minimal Engine.IO 4 handshake request.
#[cfg(test)]
pub(crate) fn handshake() -> Request<()> {
    Request::get("/?EIO=4").body(()).unwrap()
}
