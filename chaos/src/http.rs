//! A minimal HTTP client for the nodes' admin ports.
//!
//! Invariant: every request has its own connection and a timeout.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long a node may take to reply to a GET.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns within a millisecond or two after a port has begun to accept connections.
pub(crate) async fn until_listening(address: SocketAddr) {
    while TcpStream::connect(address).await.is_err() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// The body of the reply to a GET; an error unless the status is 200.
pub(crate) async fn get(address: SocketAddr, path: &str) -> Result<String> {
    request(address, &format!("GET {path}"), None, "", GET_TIMEOUT).await
}

/// Sends a request, where `line` is its method and path. Returns the body of the reply; an error unless the status is
/// 200.
pub(crate) async fn request(
    address: SocketAddr,
    line: &str,
    key: Option<&str>,
    body: &str,
    limit: Duration,
) -> Result<String> {
    let length = body.len();
    let authorization = key.map(|key| format!("Authorization: Bearer {key}\r\n")).unwrap_or_default();
    // With HTTP/1.0 the reply is never chunked, and it ends with the connection.
    let head = format!(
        "{line} HTTP/1.0\r\nHost: {address}\r\n{authorization}Content-Type: application/json\r\n\
         Content-Length: {length}\r\n\r\n"
    );
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(head.as_bytes()).await?;
        stream.write_all(body.as_bytes()).await?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.map(|_| reply)
    };
    let reply = timeout(limit, exchange).await.with_context(|| format!("{address} did not reply in {limit:?}"))?;
    let mut reply = reply.with_context(|| format!("the request to {address} failed"))?;
    let end = reply.find("\r\n\r\n").with_context(|| format!("{address} closed the connection without a reply"))?;
    let body = reply.split_off(end + 4);
    let status = reply.split(' ').nth(1).unwrap_or_default();
    ensure!(status == "200", "{address} replied {status}: {}", body.trim());
    Ok(body)
}
