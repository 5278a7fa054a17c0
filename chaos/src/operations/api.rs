//! A client of the HTTP API that spreads requests over the nodes that have become ready and have not exited.
//!
//! Invariant: every request has its own connection and a timeout.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a node may take to reply to a probe or to a request for its report.
const GET_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a failed request is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The admin ports that receive requests.
#[derive(Default)]
pub(super) struct Api {
    addresses: RefCell<Vec<SocketAddr>>,
    turn: Cell<usize>,
}

impl Api {
    pub(super) fn add(&self, address: SocketAddr) {
        self.addresses.borrow_mut().push(address);
    }

    pub(super) fn remove(&self, address: SocketAddr) {
        self.addresses.borrow_mut().retain(|other| *other != address);
    }

    /// Sends calls, each a JSON object, to the next node as one batch; returns the body of the reply.
    pub(super) async fn batch(&self, calls: &[String], limit: Duration) -> Result<String> {
        let address = {
            let addresses = self.addresses.borrow();
            let turn = self.turn.replace(self.turn.get() + 1);
            addresses[turn.checked_rem(addresses.len()).context("no node is ready")?]
        };
        request(address, "POST /api/batch", &format!("[{}]", calls.join(",")), limit).await
    }
}

/// The body of the reply to a GET; an error unless the status is 200.
pub(super) async fn get(address: SocketAddr, path: &str) -> Result<String> {
    request(address, &format!("GET {path}"), "", GET_TIMEOUT).await
}

/// Whether the API documents a refusal with this code as temporary.
pub(super) fn is_temporary(code: &str) -> bool {
    ["overloaded", "draining", "storage_full", "no_quorum", "timeout", "rate_limited", "limit_reached"].contains(&code)
}

async fn request(address: SocketAddr, line: &str, body: &str, limit: Duration) -> Result<String> {
    let length = body.len();
    // With HTTP/1.0 the reply is never chunked, and it ends with the connection.
    let head = format!(
        "{line} HTTP/1.0\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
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
