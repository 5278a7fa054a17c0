//! The task that recovers a session, from the client's CONNECT until the reply can be sent. It serves the built-in
//! rooms and the workers.
//!
//! 1. It reads the session's record, and checks that the session is this client's.
//! 2. It publishes a claim on the session, and reads the record again.
//! 3. The [`Target`] ends the previous socket, and collects the messages that the client has missed.
//! 4. The task records this node as the session's holder, and checks that no later claim exists.
//! 5. The target gives the client its session or, after any failure, a new one.
//!
//! | Module | Job |
//! |---|---|
//! | `records` | Reads and writes the session's records and claims |
//! | `built_in`, `worker` | Steps 3 and 5 for each kind of socket |
//!
//! Invariants:
//! - Nothing is written or evicted for a session that does not exist or is another client's.
//! - The newest claim wins.
//! - The CONNECT is concluded exactly once, unless its client has left, and before `socketio.connect_timeout` ends.

mod built_in;
mod records;
mod worker;

use std::{rc::Rc, time::Duration};

use futures_util::TryFutureExt as _;

use self::{
    built_in::BuiltIn,
    records::{Claim, Records, Target},
    worker::Worker,
};
use super::{
    Shard,
    recovery::{Claimant, Kind, Mode, Record},
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::{Credential, Label as _, RecoveryResult},
    runtime::{clock, time::timeout},
};

/// The time for each step, which outlasts a failover. The whole task has longer, because thousands of clients that
/// reconnect at once slow every step down, and must still get their sessions.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs one attempt.
pub(crate) async fn run(shard: Rc<Shard>, claimant: Claimant) {
    let (shard, claimant) = (&*shard, &claimant);
    match claimant.mode {
        Mode::BuiltIn { .. } => recover(shard, claimant, &BuiltIn::new(shard, claimant)).await,
        Mode::Worker { .. } => recover(shard, claimant, &Worker::new(shard, claimant)).await,
    }
}

async fn recover(shard: &Shard, claimant: &Claimant, target: &impl Target) {
    let since = shard.with(|gateway| gateway.connecting_since(claimant.socket.key));
    let spent = since.map_or(Duration::ZERO, |since| clock::now().saturating_duration_since(since));
    // The last third is for the application's middleware.
    let limit = shard.context().settings().config.socketio.connect_timeout.saturating_sub(spent) * 2 / 3;
    let prepared = timeout(limit, prepare(shard, claimant, target)).await;
    target.conclude(prepared.unwrap_or(Err(RecoveryResult::Unreachable)));
}

fn in_time<T>(step: impl Future<Output = T>) -> impl Future<Output = Result<T, RecoveryResult>> {
    timeout(STEP_TIMEOUT, step).map_err(|_| RecoveryResult::Unreachable)
}

async fn prepare(shard: &Shard, claimant: &Claimant, target: &impl Target) -> Result<(), RecoveryResult> {
    claimant.check_token()?;
    let (records, record) = in_time(Records::find(shard, claimant, target)).await??;
    in_time(target.follow(&record)).await??;
    let proof = in_time(check(claimant, &record, target)).await?.map_err(|credential| {
        shard.context().metrics.recovery_mismatches.of(credential).inc();
        records.note_request(&record, Some(credential));
        warn_limited!(
            credential = credential.as_str(),
            "refusing to recover a session: a credential of the client differs from that of the session"
        );
        RecoveryResult::OtherUser
    })?;
    let claim = in_time(Claim::publish(&records, target)).await??;
    let record = in_time(target.take_over(&claim)).await?;
    if proof == Proof::Middleware && record.as_ref().is_err_and(|why| *why != RecoveryResult::Taken) {
        // The client's next attempt would spend another ticket on a session that it cannot get.
        let ended = Record { kind: Kind::Ended, claim: claim.offset(), ..Record::claim(shard.context().node.0) };
        in_time(records.write(&ended, target)).await??;
    }
    in_time(records.write(&record?, target)).await??;
    // A later claimant either finds that record and evicts this attempt, or its claim shows here.
    in_time(claim.read(target)).await?.map(drop)
}

/// What has shown that a session is a client's.
#[derive(PartialEq, Eq)]
enum Proof {
    Record,
    /// The application's middleware, which may accept the same credentials only once.
    Middleware,
}

/// Fails unless the client has the session's credentials, or new ones of the same user.
async fn check(claimant: &Claimant, record: &Record, target: &impl Target) -> Result<Proof, Credential> {
    let checked =
        claimant.check(record, || record.kind == Kind::Away || target.has_ended(record)).map(|()| Proof::Record);
    let Some(owner) = record.user.as_deref().filter(|_| checked.is_err()) else { return checked };
    match target.find_user().await {
        Some(user) if user == owner => Ok(Proof::Middleware),
        Some(_) => Err(Credential::User),
        None => checked,
    }
}
