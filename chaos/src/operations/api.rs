//! A client of the HTTP API that spreads requests over the nodes that listen and have not exited.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::http;

/// The pause before a failed request is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The admin ports that receive requests.
#[derive(Default)]
pub(super) struct Api {
    addresses: RefCell<Vec<SocketAddr>>,
    turn: Cell<usize>,
    key: Option<String>,
}

impl Api {
    /// A client that authenticates with this key.
    pub(super) fn with_key(key: &str) -> Api {
        Api { key: Some(key.to_owned()), ..Api::default() }
    }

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
            addresses[turn.checked_rem(addresses.len()).context("no node listens")?]
        };
        http::request(address, "POST /api/batch", self.key.as_deref(), &format!("[{}]", calls.join(",")), limit).await
    }

    /// Sends one call, and repeats it while it is refused temporarily; returns its result.
    pub(super) async fn call(&self, call: &str, limit: Duration) -> Result<Value> {
        let began = Instant::now();
        loop {
            let [reply]: [Value; 1] = serde_json::from_str(&self.batch(&[call.to_owned()], limit).await?)?;
            let Some(code) = reply["code"].as_str() else { return Ok(reply) };
            ensure!(is_temporary(code) && began.elapsed() < limit, "{call} was refused: {reply}");
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Whether the API documents a refusal with this code as temporary.
pub(super) fn is_temporary(code: &str) -> bool {
    ["overloaded", "draining", "storage_full", "no_quorum", "timeout", "rate_limited", "limit_reached"].contains(&code)
}
