//! The waits for the keys of `workers.route_by` that no connection's own claim covers: for the worker of a key in a
//! packet or a request, and for a worker to get a key that it has made.
//!
//! Each makes a claim under an id that is never opened. When that ends, the worker remembers the key as an idle one.

use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;

use super::{
    Shard,
    workers::{
        clients::{
            claims::{Candidate, Mode, Outcome},
            key_role::Role,
        },
        host::{Host as _, KeyJob},
        moves::{audit, handover, key_holder::KeyHolder, router::Router},
    },
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    runtime::{
        clock, random,
        time::{sleep, timeout},
    },
    worker::{
        ConnId,
        event::Event,
        link::{Link, LinkId},
        route::{LOOKUP, RouteKey, activity::Fault, rules::Match},
    },
};

/// How long a search waits for the remaining workers to link to a node that has just started.
const LINK_WAIT: Duration = Duration::from_secs(4);
/// The most workers at which one search claims its key.
const CLAIMS_MAX: usize = 32;
/// How long a further key may delay its packet or request.
const FURTHER_WAIT: Duration = Duration::from_secs(1);
const WORKER_POLL: Duration = Duration::from_millis(100);

/// A worker's claim for a key. It ends when this is dropped.
pub(crate) struct Claim {
    link: Arc<Link>,
    id: ConnId,
}

impl Claim {
    fn new(shard: &Shard, link: Arc<Link>) -> Claim {
        Claim { link, id: shard.with(|gateway| gateway.workers_mut().connections.next_id()) }
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.link
    }

    /// Sends the claim, and waits for its outcome. It lapses if its worker can no longer get the key.
    async fn send(&self, shard: &Shard, key: RouteKey, namespace: &str, mode: Mode) -> Outcome {
        /// A wait that outlived its claim could grant the key to a later claim, on the strength of outdated replies.
        struct Wait<'a>(&'a Shard, ConnId);
        impl Drop for Wait<'_> {
            fn drop(&mut self) {
                self.0.with(|gateway| gateway.workers_mut().connections.claims_mut().cancel(self.1));
            }
        }
        let _wait = Wait(shard, self.id);
        let begin = |gateway: &mut _| handover::claim_for_task(gateway, &self.link, self.id, (key, namespace), mode);
        let mut outcome = pin!(shard.with(begin));
        let changed = shard.with(|gateway| gateway.handshakes().workers_changed());
        while self.link.takes_clients() && !(mode == Mode::Claim && self.link.lingers()) {
            random::select! {
                outcome = &mut outcome => return outcome.unwrap_or(Outcome::Lapsed),
                () = changed.notified() => {}
            }
        }
        Outcome::Lapsed
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.link.send(Event::Closed(self.id, "transport close"));
    }
}

/// Why a key has no worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotFound {
    NoWorker,
    /// A worker without a link to this node has it, or may have it.
    Unreachable,
}

/// Finds the worker of a key. A key that no worker has goes to `present`, if that takes new keys.
pub(crate) async fn find(
    shard: &Shard,
    key: RouteKey,
    namespace: &str,
    present: Option<LinkId>,
) -> Result<Claim, NotFound> {
    let workers = &shard.context().workers;
    if !workers.is_complete() && !workers.links().is_empty() {
        timeout(LINK_WAIT, workers.completed()).await.map_err(|_| NotFound::Unreachable)?;
    }
    let mut lead = None;
    for _ in 0..CLAIMS_MAX {
        let chosen = shard.with(|gateway| handover::choose(gateway, key, lead.take(), present));
        let (link, mode) = chosen.ok_or(NotFound::NoWorker)?;
        let claim = Claim::new(shard, link);
        match claim.send(shard, key, namespace, mode).await {
            Outcome::Granted | Outcome::Forced => return Ok(claim),
            Outcome::Elsewhere(candidate) => lead = Some(candidate),
            Outcome::Lapsed => {}
            Outcome::Unreachable => break,
        }
    }
    Err(NotFound::Unreachable)
}

/// Gives a worker a key that a client has named beside another, unless some worker has it already.
pub(crate) async fn add_further(shard: &Shard, link: &Arc<Link>, key: RouteKey, namespace: &str) -> Option<Claim> {
    let claim = Claim::new(shard, link.clone());
    let outcome = timeout(FURTHER_WAIT, claim.send(shard, key, namespace, Mode::Further)).await;
    matches!(outcome, Ok(Outcome::Granted)).then_some(claim)
}

/// Gives a worker a key that it has made. Another worker gives that up, unless a client is using it there.
pub(crate) async fn take(shard: &Shard, link: &Arc<Link>, key: RouteKey) -> Option<Claim> {
    let context = shard.context();
    let claim = Claim::new(shard, link.clone());
    let mut outcome = claim.send(shard, key, "", Mode::Take).await;
    if let Outcome::Elsewhere(Candidate { link: holder, .. }) = outcome {
        audit::request_unused(context, key, &link.hello().id);
        outcome = claim.send(shard, key, "", Mode::Evict(holder)).await;
    }
    if let Outcome::Elsewhere(_) = outcome {
        context.metrics.worker_key_collisions.inc();
        context.workers.routing().activity().note(Fault::Collision, clock::now());
        warn_limited!(worker = link.hello().name, "a worker has made a key of workers.route_by that another has open");
    }
    (outcome == Outcome::Granted).then_some(claim)
}

/// Runs a job of [`Router`].
pub(crate) async fn run(shard: Rc<Shard>, job: KeyJob) {
    match job {
        KeyJob::Named { connection, link, found, role } => {
            follow(&shard, connection, &link, &found, role).await;
            shard.with(|gateway| Router::new(gateway, clock::now()).end_wait(connection));
        }
        KeyJob::Made { link, held, found, taking } => {
            let claims = join_all(found.iter().map(|it| take(&shard, &link, it.key))).await;
            let taken = Vec::from_iter(found.iter().zip(&claims).filter(|it| it.1.is_some()).map(|it| it.0));
            drop(taking);
            shard.with(|gateway| {
                for (found, claim) in found.iter().zip(&claims) {
                    gateway.workers_mut().takes.insert(link.id(), found.key, claim.is_some(), clock::now());
                }
                Router::new(gateway, clock::now()).note_made(&link, &held, &taken);
                gateway.workers_mut().note_wait_ended();
            });
        }
    }
}

/// Takes a connection, which is at `link`, to the worker of a key. It is closed if that is not possible.
pub(super) async fn follow(shard: &Shard, connection: ConnKey, link: &Arc<Link>, found: &Match<'_>, role: Role) {
    let claim = if role == Role::Further {
        add_further(shard, link, found.key, LOOKUP).await
    } else {
        await_worker(shard, found.key, link).await.ok()
    };
    shard.with(|gateway| match &claim {
        Some(claim) => KeyHolder::new(gateway, connection, clock::now()).follow(&claim.link, found, role),
        None if role == Role::Further => gateway.workers_mut().takes.insert(link.id(), found.key, false, clock::now()),
        None => KeyHolder::new(gateway, connection, clock::now()).fail(),
    });
}

/// As [`find`], but waits for a worker that takes new keys, for as long as the connection's own is running.
async fn await_worker(shard: &Shard, key: RouteKey, present: &Link) -> Result<Claim, NotFound> {
    let deadline = clock::now() + shard.context().settings().config.workers.resume_timeout;
    loop {
        match find(shard, key, LOOKUP, Some(present.id())).await {
            Err(NotFound::NoWorker) if (present.is_open() || present.hello().resume) && clock::now() < deadline => {
                sleep(WORKER_POLL).await;
            }
            result => return result,
        }
    }
}
