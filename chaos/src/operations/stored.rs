//! The history check of `operations`, for a cluster that another program manages.
//!
//! Invariant: a read begins only when every published message is acknowledged.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::{JoinHandle, spawn_local};

use super::api::Api;
use super::ledger::Ledger;
use super::publish::Publisher;
use super::read::{ReadBack, Reader};
use super::workload::Workload;

const BODY_BYTES: usize = 10_000;
/// How long a read may go without receiving a page.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Publishes history through the HTTP API, and reads it back.
pub(crate) struct StoredHistory {
    shared: Rc<Shared>,
    publisher: Option<JoinHandle<Result<()>>>,
}

struct Shared {
    api: Api,
    workload: Workload,
    ledger: RefCell<Ledger>,
    stop: Cell<bool>,
}

impl Shared {
    fn publisher(&self) -> Publisher<'_> {
        Publisher::new(&self.api, &self.workload, &self.ledger)
    }
}

impl StoredHistory {
    /// Prepares an initial history of `bytes` for the API at `address`.
    pub(crate) fn new(address: SocketAddr, key: &str, bytes: usize) -> StoredHistory {
        let (api, workload) = (Api::with_key(key), Workload::new(bytes, BODY_BYTES, None));
        api.add(address);
        let ledger = RefCell::new(Ledger::new(workload.rooms()));
        StoredHistory { shared: Rc::new(Shared { api, workload, ledger, stop: Cell::new(false) }), publisher: None }
    }

    /// Publishes the initial history.
    pub(crate) async fn fill(&self) -> Result<()> {
        self.shared.publisher().fill().await
    }

    /// Publishes steadily in the background until the next read.
    #[expect(clippy::disallowed_methods, reason = "the next read awaits the task")]
    pub(crate) fn keep_publishing(&mut self) {
        let shared = self.shared.clone();
        shared.stop.set(false);
        self.publisher.get_or_insert_with(|| spawn_local(async move { shared.publisher().load(&shared.stop).await }));
    }

    /// Reads all history. Returns the number of messages, and what is wrong with them: nothing if the text is empty.
    pub(crate) async fn read(&mut self) -> Result<(usize, String)> {
        let Shared { api, workload, ledger, stop } = &*self.shared;
        stop.set(true);
        if let Some(publisher) = self.publisher.take() {
            publisher.await??;
        }
        let ReadBack { messages, findings, .. } = Reader::new(api, workload, ledger, READ_TIMEOUT).read_all().await?;
        Ok((messages, findings.to_string()))
    }
}
