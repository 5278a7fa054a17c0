//! Reads and writes the records and claims of the session that a task recovers.
//!
//! Invariant: a request is repeated until it succeeds, the attempt is cancelled or its step times out.

use std::time::Duration;

use bytestring::ByteString;
use mesh::slot::{Answer, History, Position};

use crate::{
    metrics::{Credential, RecoveryResult},
    runtime::{clock, time::sleep},
    shard::{
        Shard,
        connection::traced::Requested,
        recovery::{self, Claimant, Kind, Mode, Record, SessionId, StoredRecord},
        trace::causes,
    },
};

/// The delay before a failed request is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// The delays between the lookups of a session whose first record may not be stored yet.
const LOOKUP_DELAYS_MS: [u64; 7] = [25, 50, 100, 200, 400, 800, 1_400];

pub(super) type Result<T> = std::result::Result<T, RecoveryResult>;

/// The steps of a recovery that depend on what serves the socket.
pub(super) trait Target {
    /// Fails if the attempt has been cancelled, for example because its client has left.
    fn check(&self) -> Result<()>;
    /// Whether the socket of a session is known to be disconnected, although its record does not state that.
    fn has_ended(&self, record: &Record) -> bool;
    /// Takes the client's connection to where its session must go on. A move cancels this attempt, and begins another.
    async fn follow(&self, _record: &Record) -> Result<()> {
        Ok(())
    }
    /// The client's user, if the application can find one before the client has a session.
    async fn find_user(&self) -> Option<ByteString> {
        None
    }
    /// Ends the previous socket and collects the missed messages. Returns the record that names this node as holder.
    async fn take_over(&self, claim: &Claim<'_>) -> Result<Record>;
    /// Gives the client its session or, after a failure, a new one.
    fn conclude(&self, result: Result<()>);
}

/// The room that holds the records of one session.
pub(super) struct Records<'a> {
    shard: &'a Shard,
    claimant: &'a Claimant,
    id: SessionId,
}

impl<'a> Records<'a> {
    /// Finds the session and its current record, without writing anything.
    pub(super) async fn find(
        shard: &'a Shard,
        claimant: &'a Claimant,
        target: &impl Target,
    ) -> Result<(Records<'a>, Record)> {
        // A worker's client connects before its record is stored, and can reconnect sooner than that.
        let may_be_unstored =
            || matches!(claimant.mode, Mode::Worker { .. }) && recovery::is_recent_pid(&claimant.pid, clock::wall_us());
        for delay in LOOKUP_DELAYS_MS.map(Duration::from_millis) {
            match Records::look_up(shard, claimant, target).await {
                Err(RecoveryResult::Unknown) if may_be_unstored() => sleep(delay).await,
                result => return result,
            }
        }
        Records::look_up(shard, claimant, target).await
    }

    async fn look_up(shard: &'a Shard, claimant: &'a Claimant, target: &impl Target) -> Result<(Records<'a>, Record)> {
        for id in SessionId::candidates(&claimant.pid) {
            let records = Records { shard, claimant, id };
            let stored = StoredRecord::all(&records.read(target).await?);
            if let Some(last) = stored.iter().rfind(|stored| !stored.record.socket.is_empty()) {
                records.note_request(&last.record, None);
            }
            match recovery::current(&stored, clock::wall_us() / 1_000, claimant.window) {
                Err(RecoveryResult::Unknown) => {}
                found => return Ok((records, found?)),
            }
        }
        Err(RecoveryResult::Unknown)
    }

    /// Keeps for the trace whose session the client has requested, and which of its credentials `differs`.
    pub(super) fn note_request(&self, record: &Record, differs: Option<Credential>) {
        let Claimant { socket, pid, .. } = self.claimant;
        self.shard.with(|gateway| {
            let cookies =
                || gateway.clients().get(socket.key)?.permit.credentials().changed_cookies(&record.credentials?, pid);
            let difference = differs.map(|credential| causes::difference(credential, &cookies().unwrap_or_default()));
            let (namespace, user) = (socket.namespace.clone(), record.user.clone());
            let request = Requested { namespace, socket: record.socket.clone(), user, difference };
            gateway.clients_mut().note_request(socket.key, request);
        });
    }

    pub(super) async fn write(&self, record: &Record, target: &impl Target) -> Result<Position> {
        let socket = &self.claimant.socket;
        loop {
            target.check()?;
            let reply =
                self.shard.with(|gateway| gateway.records().write_for_task(socket, &self.id, record, clock::now()));
            match reply.await {
                Ok(Answer::Published(Ok(position))) => return Ok(position),
                _ => sleep(RETRY).await,
            }
        }
    }

    async fn read(&self, target: &impl Target) -> Result<History> {
        loop {
            target.check()?;
            match self.shard.with(|gateway| gateway.records().read_for_task(&self.claimant.socket, &self.id)).await {
                Ok(Answer::History(Ok(history))) => return Ok(history),
                _ => sleep(RETRY).await,
            }
        }
    }
}

/// A published claim on a session.
pub(super) struct Claim<'a> {
    records: &'a Records<'a>,
    position: Position,
}

impl<'a> Claim<'a> {
    pub(super) async fn publish(records: &'a Records<'a>, target: &impl Target) -> Result<Claim<'a>> {
        let position = records.write(&Record::claim(records.shard.context().node.0), target).await?;
        Ok(Claim { records, position })
    }

    pub(super) fn id(&self) -> &SessionId {
        &self.records.id
    }

    /// The claim's offset in the session's room, which ranks it among other claims.
    pub(super) fn offset(&self) -> u64 {
        self.position.n
    }

    /// Reads the record that this claim recovers. Fails if a later claim exists.
    pub(super) async fn read(&self, target: &impl Target) -> Result<Record> {
        let (history, Position { lineage, n }) = (self.records.read(target).await?, self.position);
        // The offsets of another epoch cannot be compared with the claim's.
        if history.lineage != lineage {
            return Err(RecoveryResult::Lineage);
        }
        let mut stored = StoredRecord::all(&history);
        // The record that the evicted socket's node writes after the claim counts as one before it.
        stored.iter_mut().filter(|it| it.record.kind != Kind::Claim).for_each(|it| it.n = it.n.min(n - 1));
        recovery::choose(&stored, n, self.records.claimant.window)
    }
}
