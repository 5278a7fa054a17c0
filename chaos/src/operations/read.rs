//! Reads the whole history of every room, page by page, and checks it against the ledger.
//!
//! Pages are read newest first, because a forward read without a cursor returns only the newest page.
//!
//! Invariant: only a request that failed or was refused temporarily is sent again. A page that a node returned is
//! final, so a silently short read shows as missing messages.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::api::{self, Api, RETRY_PAUSE};
use super::findings::{Fault, Findings};
use super::ledger::{History, Item, Ledger, note_epoch};
use super::publish::EVENT;
use super::workload::Workload;

/// Concurrent batches. A node executes the reads of one batch one after another.
const WORKERS: usize = 16;
/// Limits of one batch: its rooms, and the expected size of its reply.
const BATCH_ROOMS: usize = 50;
const BATCH_BYTES: u64 = 2 << 20;

/// The reply to one read: a page, which has an epoch, or a refusal.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply<'a> {
    epoch: Option<String>,
    #[serde(borrow)]
    items: Vec<ReplyItem<'a>>,
    complete: bool,
    gap: bool,
    code: String,
    message: String,
}

#[derive(Deserialize)]
struct ReplyItem<'a> {
    offset: u64,
    epoch: &'a str,
    event: &'a str,
    #[serde(borrow)]
    args: Arguments<'a>,
}

/// A message's arguments: its sequence number and its body.
#[derive(Deserialize)]
struct Arguments<'a>(usize, #[serde(borrow)] Cow<'a, str>);

/// The progress of reading one room's history, page by page.
struct RoomRead {
    room: usize,
    history: History,
    /// The epoch and offset before which the next page starts.
    cursor: Option<(String, u64)>,
    finished: bool,
}

impl RoomRead {
    fn new(room: usize, required: usize) -> RoomRead {
        RoomRead { room, history: History { required, ..History::default() }, cursor: None, finished: false }
    }

    /// The call that reads the next page.
    fn call(&self) -> String {
        let since = self.cursor.as_ref().map(|(epoch, offset)| format!(r#","epoch":"{epoch}","since":{offset}"#));
        let (room, since) = (self.room, since.unwrap_or_default());
        format!(r#"{{"method":"history","params":{{"room":"r{room}","limit":1000,"reverse":true{since}}}}}"#)
    }

    fn add_page(&mut self, epoch: &str, page: &Reply<'_>, workload: &Workload) {
        note_epoch(&mut self.history.epochs, epoch);
        self.history.gap |= page.gap;
        for ReplyItem { offset, epoch, event, args: Arguments(sequence, body) } in &page.items {
            note_epoch(&mut self.history.item_epochs, epoch);
            let intact = *event == EVENT && body == workload.body(self.room, *sequence);
            self.history.items.push(Item { sequence: *sequence, offset: *offset, intact });
        }
        // A page that does not advance the cursor ends the read, which would otherwise never end.
        let since = self.cursor.as_ref().map(|(_, offset)| *offset);
        let last = page.items.last().filter(|last| since.is_none_or(|since| last.offset < since));
        self.cursor = last.map(|last| (epoch.to_owned(), last.offset));
        self.finished = page.complete || last.is_none();
    }
}

/// The result of reading all rooms.
#[derive(Default)]
pub(super) struct ReadBack {
    pub(super) messages: usize,
    /// Reads of a page that a node refused temporarily.
    pub(super) refusals: usize,
    /// Reads from positions whose messages have moved.
    pub(super) outdated: usize,
    pub(super) findings: Findings,
}

/// Reads all rooms once.
pub(super) struct Reader<'a> {
    api: &'a Api,
    workload: &'a Workload,
    ledger: &'a RefCell<Ledger>,
    /// How long a batch may go without receiving a page.
    timeout: Duration,
    next_room: Cell<usize>,
    result: RefCell<ReadBack>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(api: &'a Api, workload: &'a Workload, ledger: &'a RefCell<Ledger>, timeout: Duration) -> Self {
        Reader { api, workload, ledger, timeout, next_room: Cell::new(0), result: RefCell::default() }
    }

    /// Reads and checks the history of every room. Fails only if a room cannot be read; wrong content is reported in
    /// the result.
    pub(super) async fn read_all(self) -> Result<ReadBack> {
        try_join_all((0..WORKERS).map(|_| self.work())).await?;
        Ok(self.result.into_inner())
    }

    async fn work(&self) -> Result<()> {
        let rooms = self.workload.rooms();
        let by_size = usize::try_from(BATCH_BYTES * rooms as u64 / self.workload.fill_bytes())?;
        let batch = by_size.min(rooms / WORKERS).clamp(1, BATCH_ROOMS);
        while self.next_room.get() < rooms {
            let first = self.next_room.replace(self.next_room.get() + batch);
            let begin = |room| RoomRead::new(room, self.ledger.borrow().acknowledged(room));
            let batch = first..rooms.min(first + batch);
            self.read(batch.clone().map(begin).collect()).await?;
            for room in batch {
                self.read_outdated(room).await?;
            }
        }
        Ok(())
    }

    /// Checks that reads in both directions report a gap from a position whose message has moved.
    async fn read_outdated(&self, room: usize) -> Result<()> {
        let calls = self.ledger.borrow().outdated_position(room).map(|(epoch, since)| {
            [false, true].map(|reverse| {
                let params =
                    json!({"room": format!("r{room}"), "limit": 1, "epoch": epoch, "since": since, "reverse": reverse});
                json!({"method": "history", "params": params}).to_string()
            })
        });
        for call in calls.into_iter().flatten() {
            let page = self.api.call(&call, self.timeout).await?;
            let mut result = self.result.borrow_mut();
            result.outdated += 1;
            if page["gap"] != true {
                result.findings.add(Fault::Misled, room, format_args!("{call}"));
            }
        }
        Ok(())
    }

    /// Reads these rooms to their ends.
    async fn read(&self, mut reads: Vec<RoomRead>) -> Result<()> {
        let mut progress = Instant::now();
        while let Some(room) = reads.first().map(|read| read.room) {
            let calls: Vec<String> = reads.iter().map(RoomRead::call).collect();
            let failure = match self.api.batch(&calls, self.timeout).await {
                Ok(body) => self.record(&mut reads, &body)?,
                Err(error) => Some(format!("{error:#}")),
            };
            match failure {
                None => progress = Instant::now(),
                Some(cause) if progress.elapsed() > self.timeout => {
                    bail!("room r{room} could not be read for {:?}: {cause}", self.timeout);
                }
                Some(_) => sleep(RETRY_PAUSE).await,
            }
        }
        Ok(())
    }

    /// Adds the pages of a reply, then checks and removes the finished rooms. Returns the refusal if the reply has no
    /// page.
    fn record(&self, reads: &mut Vec<RoomRead>, body: &str) -> Result<Option<String>> {
        let replies: Vec<Reply<'_>> = match serde_json::from_str(body) {
            Ok(replies) => replies,
            Err(error) => bail!("the reply to a read from room r{} on is malformed: {error}", reads[0].room),
        };
        ensure!(replies.len() == reads.len(), "{} reads got {} replies", reads.len(), replies.len());
        let mut result = self.result.borrow_mut();
        for (read, reply @ Reply { epoch, code, message, .. }) in reads.iter_mut().zip(&replies) {
            if let Some(epoch) = epoch {
                read.add_page(epoch, reply, self.workload);
            } else {
                ensure!(api::is_temporary(code), "a read of room r{} was refused: {code}: {message}", read.room);
                result.refusals += 1;
            }
        }
        for mut read in reads.extract_if(.., |read| read.finished) {
            read.history.items.reverse();
            result.messages += read.history.items.len();
            self.ledger.borrow_mut().check(read.room, &read.history, &mut result.findings);
        }
        let all_refused = replies.iter().all(|reply| reply.epoch.is_none());
        Ok(replies.first().filter(|_| all_refused).map(|reply| format!("{}: {}", reply.code, reply.message)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Feeds `replies` to a read of one room, whose messages 0 and 1 were acknowledged at offsets 1 and 2. The replies
    /// must complete the read. Returns the findings and the last request.
    fn read(replies: impl Fn(&Workload) -> Vec<Value>) -> Result<(String, String)> {
        let (api, workload, mut ledger) = (Api::default(), Workload::new(400, 200, Some(1)), Ledger::new(1));
        ledger.acknowledge(0, "a", 1);
        ledger.acknowledge(0, "a", 2);
        let ledger = RefCell::new(ledger);
        let reader = Reader::new(&api, &workload, &ledger, Duration::ZERO);
        let (mut reads, mut call) = (vec![RoomRead::new(0, 2)], String::new());
        for reply in replies(&workload) {
            call = reads[0].call();
            reader.record(&mut reads, &json!([reply]).to_string())?;
        }
        assert!(reads.is_empty());
        Ok((reader.result.into_inner().findings.to_string(), call))
    }

    fn page(sequence: usize, body: &str, complete: bool) -> Value {
        let item = json!({"offset": sequence + 1, "epoch": "a", "event": EVENT, "args": [sequence, body]});
        json!({"epoch": "a", "items": [item], "complete": complete})
    }

    #[test]
    fn a_read_continues_from_its_last_item_and_after_a_temporary_refusal() {
        let refusal = json!({"code": "overloaded", "message": "later"});
        let (findings, call) =
            read(|all| vec![page(1, all.body(0, 1), false), refusal.clone(), page(0, all.body(0, 0), true)]).unwrap();
        assert_eq!(findings, "");
        assert!(call.contains(r#""epoch":"a","since":2"#), "{call}");
    }

    #[test]
    fn a_silently_short_read_is_not_retried() {
        let (findings, _) = read(|all| vec![page(0, all.body(0, 0), true)]).unwrap();
        assert_eq!(findings, "acknowledged messages missing: 1 (first: room r0, message 1 at offset 2)");
    }

    #[test]
    fn a_page_that_does_not_advance_ends_the_read() {
        let (findings, _) = read(|all| vec![page(0, all.body(0, 0), false); 2]).unwrap();
        assert!(findings.contains("missing: 1") && findings.contains("repeated: 1"), "{findings}");
    }

    #[test]
    fn a_truncated_body_and_the_body_of_another_message_are_found() {
        let pages = |all: &Workload| vec![page(1, all.body(0, 0), false), page(0, &all.body(0, 0)[..199], true)];
        assert!(read(pages).unwrap().0.starts_with("messages with a damaged body: 2"));
    }

    #[test]
    fn a_permanent_refusal_fails_the_read() {
        let error = read(|_| vec![json!({"code": "bad_request", "message": "no"})]).unwrap_err();
        assert_eq!(error.to_string(), "a read of room r0 was refused: bad_request: no");
    }
}
