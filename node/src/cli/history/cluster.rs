//! The requests that `starling history` sends to a running cluster. They are repeated while it fails over, sorts or
//! applies backpressure.

use std::{thread, time::Duration};

use mesh::wire::message::Frame;
use serde_json::{Value, json};

use super::progress::Progress;
use crate::{
    api::backup::{EncodedFrame, RestoreAnswer, RestoreRequest, ScanAnswer, ScanRequest, SlotsAnswer},
    cli::admin_client::{self, AdminArgs, AdminError, RepeatedCall},
    runtime::clock,
};

/// How long one request is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A cluster, reached through the admin port of one node.
pub(super) struct Cluster<'a> {
    node: &'a AdminArgs,
    scan: RepeatedCall,
    restore: RepeatedCall,
    visits_hidden: bool,
}

impl<'a> Cluster<'a> {
    /// Creates a client for the history API of `node`. Fails without retrying if the node cannot be reached.
    pub(super) fn connect(node: &'a AdminArgs) -> anyhow::Result<Cluster<'a>> {
        match admin_client::get::<SlotsAnswer>(node, "/api/history/slots") {
            Ok(_) | Err(AdminError::Refused { status: 503, .. }) => {}
            Err(AdminError::Refused { status: 404, .. }) => {
                anyhow::bail!("{} is no admin port", node.address()?)
            }
            Err(error) => return Err(error.into()),
        }
        let call = |path| RepeatedCall::new(node, path);
        Ok(Cluster {
            node,
            scan: call("/api/history/scan")?,
            restore: call("/api/history/restore")?,
            visits_hidden: false,
        })
    }

    /// Makes [`Cluster::headers`] also visit the messages that are still stored, but no longer part of a history.
    pub(super) fn with_hidden(self) -> Cluster<'a> {
        Cluster { visits_hidden: true, ..self }
    }

    pub(super) fn slots(&self) -> Result<SlotsAnswer, AdminError> {
        retry(|| admin_client::get(self.node, "/api/history/slots"))
    }

    /// Like [`Cluster::slots`], but the node also searches for events in the stores that other `starling start`
    /// commands have left for the same directory.
    pub(super) fn slots_after_search(&self) -> Result<SlotsAnswer, AdminError> {
        match self.slots()? {
            found if !found.has_other_stores => Ok(found),
            _ => retry(|| admin_client::get(self.node, "/api/history/slots?search_other_stores=true")),
        }
    }

    /// Visits the messages of a slot, each with the size of its room. Returns `false` if they moved meanwhile, so that
    /// the caller must begin again.
    ///
    /// After a scan of several pages, `first` has the end of that scan, so that it can repeat it.
    pub(super) fn scan(
        &self,
        first: &mut ScanRequest,
        mut visit: impl FnMut(Frame, u32) -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        let mut next = Some(first.clone());
        while let Some(request) = next {
            first.upto.clone_from(&request.upto);
            let page: ScanAnswer = retry(|| self.scan.post(&request))?;
            if page.moved {
                return Ok(false);
            }
            let hidden = page.hidden.into_iter().filter(|_| self.visits_hidden).map(|frame| (frame, u32::MAX));
            for (EncodedFrame(bytes), size) in hidden.chain(page.frames) {
                visit(Frame::decode(bytes)?, size)?;
            }
            next = page.next;
        }
        Ok(true)
    }

    /// Reads what a slot holds, without the payloads.
    pub(super) fn headers<T: Default>(&self, slot: u16, add: impl Fn(&mut T, &Frame, u32)) -> anyhow::Result<T> {
        loop {
            let (mut found, mut first) =
                (T::default(), ScanRequest { slot, headers_only: true, ..ScanRequest::default() });
            let is_complete = self.scan(&mut first, |frame, size| {
                add(&mut found, &frame, size);
                Ok(())
            })?;
            if is_complete {
                return Ok(found);
            }
        }
    }

    /// How many of these messages, all from one slot, the cluster's retention limits would keep if they were restored.
    pub(super) fn count_retained(&self, frames: Vec<EncodedFrame>) -> Result<usize, AdminError> {
        let request = RestoreRequest { frames, dry_run: true };
        Ok(retry(|| self.restore.post::<RestoreAnswer>(&request))?.added)
    }

    /// Sends messages of one slot until all are handled, and returns how many were added.
    pub(super) fn restore(&self, frames: Vec<EncodedFrame>) -> Result<usize, AdminError> {
        let (mut request, mut added) = (RestoreRequest { frames, dry_run: false }, 0);
        while !request.frames.is_empty() {
            let answer: RestoreAnswer = retry(|| self.restore.post(&request))?;
            request.frames.drain(..answer.handled.min(request.frames.len()));
            added += answer.added;
        }
        Ok(added)
    }

    /// Deletes the history of a room, and the room's retained latest event for each name in `retained`.
    pub(super) fn erase(&self, namespace: &str, room: &str, retained: &[String]) -> Result<(), AdminError> {
        let mut request = json!({ "namespace": namespace, "room": room });
        if !retained.is_empty() {
            request["retained"] = json!(retained);
        }
        retry(|| admin_client::post::<Value>(self.node, "/api/history/erase", &request)).map(drop)
    }

    /// Starts the slot's sort, and fails until that has ended.
    pub(super) fn sort(&self, slot: u16) -> Result<(), AdminError> {
        self.scan.post::<ScanAnswer>(&ScanRequest { slot, after: u64::MAX, ..ScanRequest::default() }).map(drop)
    }

    pub(super) fn wait_until_sorted(&self, slot: u16) -> Result<(), AdminError> {
        retry(|| self.sort(slot))
    }
}

fn retry<T>(request: impl Fn() -> Result<T, AdminError>) -> Result<T, AdminError> {
    let (deadline, mut pause, mut progress) = (clock::now() + RETRY_TIMEOUT, PAUSE_MIN, Progress::new());
    loop {
        match request() {
            // 409 also results from a node that is starting, and has not reported its version.
            Err(
                error @ (AdminError::Refused { status: 409 | 503 | 504, .. }
                | AdminError::Unreachable(_)
                | AdminError::Malformed),
            ) if clock::now() < deadline => progress.report(format_args!("waiting for the cluster: {error}")),
            result => return result,
        }
        thread::sleep(pause);
        pause = PAUSE_MAX.min(pause * 2);
    }
}
