//! The listener of the admin port, which the worker port uses too.
//!
//! Invariants:
//! - Connections are limited in number and idle ones time out, so that probes can always connect.
//! - An error on one connection does not affect the others.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{Router, body::Body, http::header, response::IntoResponse};
use http_body_util::BodyExt;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;
use tower_service::Service;

use super::{
    State,
    permits::{ConnectionPermit, ConnectionTable},
    refusal::ApiError,
    router,
};
use crate::{
    logging::log_limit::warn_limited,
    net::{http_syntax, proxy_protocol},
    server::tls::Tls,
};

/// The most concurrent connections. A further one evicts the connection that has been idle longest.
const CONNECTIONS_MAX: usize = 1_024;
/// The timeout for idle time between requests and for reading their headers. Backends keep their connections open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a new connection has to send its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause when no connection can be accepted, because file descriptors are exhausted or all connections are busy.
const PAUSE: Duration = Duration::from_millis(100);

/// Tests whether an address is a trusted load balancer, which may report its clients' addresses.
pub(crate) type Balancers = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Serves the admin port until the future is dropped. `balancers` may start a connection with a PROXY protocol header,
/// as they do for readiness checks.
///
/// With `tls`, each connection may use TLS or plain HTTP, so that probes need no change and workers can
/// switch one at a time.
pub(crate) async fn serve(listener: TcpListener, state: State, balancers: Option<Balancers>, tls: Option<Tls>) {
    accept_all(listener, router(state), balancers, tls.map_or(Encryption::None, Encryption::Optional)).await;
}

/// Whether the connections of a port use TLS.
#[derive(Clone)]
pub(super) enum Encryption {
    None,
    Optional(Tls),
    Required(TlsAcceptor),
}

/// Serves every connection of `listener` until the future is dropped.
pub(super) async fn accept_all(listener: TcpListener, router: Router, balancers: Option<Balancers>, tls: Encryption) {
    let (table, connections) = (ConnectionTable::new(CONNECTIONS_MAX), TaskTracker::new());
    // Each peer keeps a silent connection to the worker port, by which it detects this node's exit.
    let first_request = if matches!(tls, Encryption::Required(_)) { IDLE_TIMEOUT } else { FIRST_REQUEST_TIMEOUT };
    loop {
        let (mut stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "the admin port could not accept a connection");
                sleep(PAUSE).await;
                continue;
            }
        };
        let permit = loop {
            match table.acquire() {
                Some(permit) => break Arc::new(permit),
                None => sleep(PAUSE).await,
            }
        };
        let (router, balancers, tls) = (router.clone(), balancers.clone(), tls.clone());
        connections.spawn(async move {
            let served = async {
                if let Some(balancers) = balancers {
                    let trusted = balancers(peer.ip().to_canonical());
                    if let Err(error) = proxy_protocol::skip_optional_header(&mut stream, peer.ip(), trusted, FIRST_REQUEST_TIMEOUT).await {
                        return tracing::debug!(%error, "a connection to the admin port was refused");
                    }
                }
                serve_socket(stream, tls, router, &permit).await;
            };
            tokio::select! {
                () = served => {}
                () = permit.evicted() => tracing::debug!("an idle connection to the admin port was evicted"),
                () = first_request_timeout(&permit, first_request) => tracing::debug!("a connection to the admin port sent no request in time"),
            }
        });
    }
}

async fn serve_socket(tcp: TcpStream, tls: Encryption, router: Router, permit: &Arc<ConnectionPermit>) {
    // Disable Nagle's algorithm, so that each line of a streamed response is sent immediately.
    let _ = tcp.set_nodelay(true);
    let (port, accepted) = match tls {
        Encryption::None => ("admin", Ok(Err(tcp))),
        Encryption::Optional(tls) => ("admin", tls.accept(tcp).await),
        Encryption::Required(acceptor) => ("worker", acceptor.accept(tcp).await.map(Ok)),
    };
    match accepted {
        Ok(Ok(encrypted)) => serve_connection(encrypted, router, permit).await,
        Ok(Err(plain)) => serve_connection(plain, router, permit).await,
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            warn_limited!(%error, "a TLS handshake on the {port} port failed");
        }
        Err(error) => tracing::debug!(%error, "a connection to the {port} port ended before its first request"),
    }
}

/// Serves the requests of one connection.
async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    permit: &Arc<ConnectionPermit>,
) {
    let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        let (mut router, guard) = (router.clone(), permit.begin_request());
        async move {
            let response = match http_syntax::check(&request) {
                Ok(()) => Service::call(&mut router, request.map(Body::new)).await?,
                Err(message) => ([(header::CONNECTION, "close")], ApiError::bad_request(message)).into_response(),
            };
            // The body owns the guard, so the request counts as in progress until its last byte is sent.
            let hold_guard = move |frame| {
                let _ = &guard;
                frame
            };
            Ok::<_, !>(response.map(|body| Body::new(body.map_frame(hold_guard))))
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).with_upgrades().await {
        tracing::debug!(%error, "a connection to the admin port ended");
    }
}

/// Completes if the first request does not arrive in time. Cancel safe.
async fn first_request_timeout(permit: &ConnectionPermit, limit: Duration) {
    sleep(limit).await;
    if permit.has_had_request() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        time::timeout,
    };

    use super::*;
    use crate::api::tests;

    #[tokio::test]
    async fn a_probe_succeeds_when_idle_connections_exceed_the_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let visits = async {
            let mut probe = TcpStream::connect(address).await.unwrap();
            let mut idle = Vec::new();
            while idle.len() < 1_100 {
                idle.push(TcpStream::connect(address).await.unwrap());
                if idle.len() % 100 == 0 {
                    // The probe's connection stays active, so it is never the longest idle.
                    assert!(get_livez(&mut probe).await.starts_with("HTTP/1.1 "));
                }
            }
            let mut other = TcpStream::connect(address).await.unwrap();
            assert!(get_livez(&mut other).await.starts_with("HTTP/1.1 "));
            let first = timeout(Duration::from_secs(1), idle[0].read(&mut [0; 1])).await;
            assert_eq!(first.unwrap().unwrap_or(0), 0, "the longest idle connection was evicted");
        };
        tokio::select! {
            () = serve(listener, tests::state(true), None, None) => panic!("the server stopped"),
            () = visits => {}
        }
    }

    async fn get_livez(stream: &mut TcpStream) -> String {
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut buffer = vec![0; 4_096];
        let read = timeout(Duration::from_secs(1), stream.read(&mut buffer)).await;
        String::from_utf8_lossy(&buffer[..read.expect("a response within a second").unwrap()]).into_owned()
    }
}
