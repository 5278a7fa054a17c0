//! Serves `fetchSockets` and `allRooms` requests, concurrently with the messages that follow them.
//!
//! A response is complete or is not sent: the protocol has no error response, and a timeout at the caller is better
//! than a list that lacks sockets.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use super::{
    Bridge,
    requests::{self, Command},
    responses::Responder,
};
use crate::{
    runtime::mailbox::{self, Weigh},
    shard::handler::{Code, Emitter, Listing, Refused, SocketInfo},
};

/// How long nodes may take to list one page of sockets. Socket.IO servers wait five seconds for a response by default.
const PAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// The most requests that are processed at once; the others wait. A shard allows the bridge 32 open listings.
const CONCURRENCY: usize = 8;
/// The most sockets in one response.
const SOCKETS_MAX: usize = 100_000;

pub(super) struct Job {
    pub(super) command: Command,
    pub(super) sockets: Emitter,
    pub(super) responder: Responder,
    /// The size of the request in bytes.
    pub(super) bytes: usize,
}

impl Weigh for Job {
    fn weight(&self) -> usize {
        256 + self.bytes
    }
}

/// Processes requests; never returns.
pub(super) async fn run(bridge: &Bridge, jobs: mailbox::Receiver<Job>) {
    let batches = stream::unfold(jobs, |mut jobs| async move { Some((stream::iter(jobs.recv().await), jobs)) });
    let answer = |job: Job| async move {
        let response = fetch(bridge, &job.sockets).await.map(|sockets| requests::response(&job.command, &sockets));
        bridge.count(response.map(|response| response.into_iter().for_each(|body| job.responder.send(body))));
    };
    batches.flatten().for_each_concurrent(CONCURRENCY, answer).await;
}

async fn fetch(bridge: &Bridge, emitter: &Emitter) -> Result<Vec<SocketInfo>, Refused> {
    let (mut sockets, mut after) = (Vec::new(), String::new());
    loop {
        bridge.context.ready_for(emitter).await;
        let page = emitter.clone().fetch_sockets(Listing { after: &after, ..Listing::default() }, PAGE_TIMEOUT).await?;
        if !page.unheard.is_empty() {
            let nodes = page.unheard.join(", ");
            return Err(Refused::new(Code::Timeout, format!("these nodes did not list their sockets: {nodes}")));
        }
        if page.count > SOCKETS_MAX as u64 || sockets.len() > SOCKETS_MAX {
            return Err(Refused::new(Code::LimitReached, format!("a response lists at most {SOCKETS_MAX} sockets")));
        }
        sockets.extend(page.sockets);
        let Some(next) = page.next else { return Ok(sockets) };
        after = next;
    }
}
