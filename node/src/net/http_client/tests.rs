//! Tests of the HTTP client against real servers on loopback.

use std::sync::atomic::{AtomicUsize, Ordering};

use rcgen::{CertificateParams, KeyPair};
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use super::*;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 1_000, concurrency: 2 };
const HELLO: &str = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";

/// Starts a server that replies to every request with `response`. Returns its URL and a connection counter.
async fn server(response: String) -> (Url, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    TaskTracker::new().spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::Relaxed);
            TaskTracker::new().spawn(serve(stream, response.clone()));
        }
    });
    (url(&format!("http://{address}/hooks")), connections)
}

async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: String) {
    let mut received = Vec::new();
    while stream.read_buf(&mut received).await.is_ok_and(|read| read > 0) {
        // In these tests, a request ends with its headers or with a JSON body.
        if received.ends_with(b"\r\n\r\n") || received.ends_with(b"}") {
            received.clear();
            let _ = stream.write_all(response.as_bytes()).await;
        }
    }
}

fn url(text: &str) -> Url {
    text.parse().unwrap()
}

fn client(url: &Url, limits: Limits) -> Client {
    Client::new(url, None, limits).unwrap()
}

#[tokio::test]
async fn requests_that_follow_each_other_share_a_connection() {
    let (url, connections) = server(HELLO.to_owned()).await;
    let client = client(&url, LIMITS);
    assert_eq!(client.get(HeaderMap::new()).await.unwrap().body, "hello");
    assert_eq!(client.post(HeaderMap::new(), Bytes::from_static(b"{}")).await.unwrap().status, StatusCode::OK);
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let (target, connections) = server(HELLO.to_owned()).await;
    let moved = format!("HTTP/1.1 302 Found\r\nLocation: {}\r\nContent-Length: 0\r\n\r\n", target.uri());
    let (url, _) = server(moved).await;
    assert_eq!(client(&url, LIMITS).get(HeaderMap::new()).await.unwrap().status, StatusCode::FOUND);
    assert_eq!(connections.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn an_oversized_response_is_not_read_to_its_end() {
    let endless = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n7d0\r\n{}\r\n", "x".repeat(2_000));
    let (url, _) = server(endless).await;
    assert_eq!(client(&url, LIMITS).get(HeaderMap::new()).await.unwrap_err(), HttpError::TooLong(1_000));
}

#[tokio::test]
async fn waiting_for_a_permit_counts_towards_the_timeout() {
    let (url, _) = server(String::new()).await;
    let limits = Limits { timeout: Duration::from_secs(2), concurrency: 1, ..LIMITS };
    let client = client(&url, limits);
    let begun = clock::now();
    let (first, second) = tokio::join!(client.get(HeaderMap::new()), client.get(HeaderMap::new()));
    assert_eq!(first.unwrap_err(), HttpError::Timeout(limits.timeout));
    assert_eq!(second.unwrap_err(), HttpError::Timeout(limits.timeout));
    assert!(begun.elapsed() < 2 * limits.timeout, "the second request's timeout started only after the first ended");
}

#[tokio::test]
async fn an_unreachable_server_is_distinguished_from_an_invalid_response() {
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let error = client(&url(&format!("http://{gone}/")), LIMITS).get(HeaderMap::new()).await.unwrap_err();
    assert!(matches!(&error, HttpError::Unreachable(why) if why.to_string().contains("refused")), "{error}");
    let (url, _) = server("SSH-2.0-OpenSSH\r\n\r\n".to_owned()).await;
    let error = client(&url, LIMITS).get(HeaderMap::new()).await.unwrap_err();
    assert!(matches!(error, HttpError::Broken(_)), "{error}");
}

#[tokio::test]
async fn a_certificate_is_trusted_only_if_its_authority_is() {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(crate::files::tls_pair::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url(&format!("https://localhost:{}/", listener.local_addr().unwrap().port()));
    let acceptor = TlsAcceptor::from(Arc::new(config));
    TaskTracker::new().spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                TaskTracker::new().spawn(serve(stream, HELLO.to_owned()));
            }
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (dir.path().join("own.pem"), dir.path().join("other.pem"));
    std::fs::write(&own, certificate.pem()).unwrap();
    let foreign = CertificateParams::new(["localhost".to_owned()]).unwrap();
    std::fs::write(&other, foreign.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()).unwrap();
    let ask = async |ca: &Path| Client::new(&url, Some(ca), LIMITS).unwrap().get(HeaderMap::new()).await;
    assert_eq!(ask(&own).await.unwrap().body, "hello");
    assert!(matches!(ask(&other).await, Err(HttpError::Unreachable(_))));
    std::fs::write(&other, "no certificate").unwrap();
    let refused = Client::new(&url, Some(&other), LIMITS).unwrap_err();
    assert!(refused.contains("holds no certificate"), "{refused}");
}
