//! The listener of the admin port.
//!
//! Invariants: a bounded number of connections, and none for long that says nothing: probes find a place whoever else came;
//! what goes wrong with one connection is its own affair.

use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Duration};

use axum::{Router, body::Body, http::header, response::IntoResponse};
use http_body_util::BodyExt;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_util::task::TaskTracker;
use tower_service::Service;

use super::{
    State,
    permits::{Place, Places},
    refusal::Refusal,
    router,
};
use crate::util::{http_syntax, proxy_protocol};

/// Connections at once. One more takes the place of whoever has been silent longest.
const CONNECTIONS_MAX: usize = 1_024;
/// How long a connection may be silent between requests, and take for the headers of one. Backends keep theirs open.
const SILENCE_MAX: Duration = Duration::from_secs(75);
/// How long one may take for its first request.
const FIRST_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long to wait when no connection can be taken: for want of descriptors, or because all places are in use.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether an address is a balancer's, which may name the clients of its connections.
pub type Balancers = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Answers on the admin port for as long as it is polled. `balancers` may begin a connection with a PROXY protocol header, as they do
/// when they look whether a node is ready.
pub async fn serve(listener: TcpListener, state: State, balancers: Option<Balancers>) {
    let router = router(state);
    let (places, connections) = (Places::new(CONNECTIONS_MAX), TaskTracker::new());
    loop {
        let (mut stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "the admin port takes no connection now");
                sleep(PAUSE).await;
                continue;
            }
        };
        let place = loop {
            match places.take() {
                Some(place) => break Arc::new(place),
                None => sleep(PAUSE).await,
            }
        };
        let (router, balancers) = (router.clone(), balancers.clone());
        connections.spawn(async move {
            let served = async {
                if let Some(balancers) = balancers {
                    let trusted = balancers(peer.ip().to_canonical());
                    if let Err(error) = proxy_protocol::pass(&mut stream, peer.ip(), trusted, FIRST_SILENCE_MAX).await {
                        return tracing::debug!(%error, "a connection to the admin port was refused");
                    }
                }
                answer(stream, router, &place).await;
            };
            tokio::select! {
                () = served => {}
                () = place.needed() => tracing::debug!("a silent connection to the admin port made room for another"),
                () = says_nothing(&place) => tracing::debug!("a connection to the admin port said nothing"),
            }
        });
    }
}

/// Answers the requests of one connection.
async fn answer(stream: TcpStream, router: Router, place: &Arc<Place>) {
    // A line of a tap must not wait for the next one.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        let (mut router, talk) = (router.clone(), place.talk());
        async move {
            let response = match http_syntax::check(&request) {
                Ok(()) => Service::call(&mut router, request.map(Body::new)).await?,
                Err(message) => ([(header::CONNECTION, "close")], Refusal::bad_request(message)).into_response(),
            };
            // It is answered when its last byte has been taken.
            let kept = move |frame| {
                let _ = &talk;
                frame
            };
            Ok::<_, Infallible>(response.map(|body| Body::new(body.map_frame(kept))))
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(SILENCE_MAX);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a connection to the admin port ended");
    }
}

/// Completes if no request comes in time. Cancel safe.
async fn says_nothing(place: &Place) {
    sleep(FIRST_SILENCE_MAX).await;
    if place.has_spoken() {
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
    async fn a_probe_is_answered_among_more_silent_connections_than_there_are_places() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let visits = async {
            let mut probe = TcpStream::connect(address).await.unwrap();
            let mut silent = Vec::new();
            while silent.len() < 1_100 {
                silent.push(TcpStream::connect(address).await.unwrap());
                if silent.len() % 100 == 0 {
                    // A probe that keeps its connection is not silent longest.
                    assert!(ask(&mut probe).await.starts_with("HTTP/1.1 "));
                }
            }
            let mut other = TcpStream::connect(address).await.unwrap();
            assert!(ask(&mut other).await.starts_with("HTTP/1.1 "));
            let first = timeout(Duration::from_secs(1), silent[0].read(&mut [0; 1])).await;
            assert_eq!(first.unwrap().unwrap_or(0), 0, "the first made room");
        };
        tokio::select! {
            () = serve(listener, tests::state(true), None) => panic!("it ended"),
            () = visits => {}
        }
    }

    async fn ask(stream: &mut TcpStream) -> String {
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut answer = vec![0; 4_096];
        let read = timeout(Duration::from_secs(1), stream.read(&mut answer)).await;
        String::from_utf8_lossy(&answer[..read.expect("an answer within a second").unwrap()]).into_owned()
    }
}
