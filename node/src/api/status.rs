//! `GET /api/status` and the metric `starling_problems`: the cluster's problems, as this node sees them.
//!
//! `facts` is what each node knows about itself, `workers` merges the nodes' reports about each worker, and `problems`
//! derives the problems from both.
//!
//! Invariants:
//! - Only [`problems::list`] decides what is a problem. The commands, the console and the alerts show its result.
//! - Readiness does not depend on that result, so a peer's problem takes no node out of its balancer.

pub(crate) mod facts;
pub(crate) mod problems;
pub(crate) mod workers;

use std::{sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{sleep, timeout},
};

use self::{
    facts::{Facts, NodeFacts},
    problems::Problem,
};
use super::{
    ClusterReport, Shared, State,
    access::Caller,
    operations::{self, Nothing},
    refusal::ApiError,
};
use crate::{
    links::directory::{self, WorkersReport},
    metrics::{Label as _, ProblemKind},
};

/// How long a metrics scrape waits for the peers' status. If they take longer, the next scrape shows the result.
const SCRAPE_WAIT: Duration = Duration::from_millis(100);
/// The minimum interval between the status requests to peers that metrics scrapes cause, because scrapes are
/// unauthenticated.
const SCRAPE_PAUSE: Duration = Duration::from_secs(1);

/// The problems of a cluster, and the reports from which they follow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct StatusReport {
    /// False if any problem is a failure.
    pub(crate) healthy: bool,
    /// The failures, and then the warnings.
    pub(crate) problems: Vec<Problem>,
    /// As `GET /api/cluster` returns it.
    pub(crate) cluster: ClusterReport,
    /// As `GET /api/workers` returns them.
    pub(crate) workers: WorkersReport,
}

impl StatusReport {
    pub(crate) fn of(facts: Facts) -> StatusReport {
        let problems = problems::list(&facts);
        let healthy = !problems.iter().any(Problem::is_failure);
        StatusReport { healthy, problems, cluster: facts.cluster, workers: facts.workers }
    }

    /// The texts of the problems that are failures, not warnings.
    pub(crate) fn failures(&self) -> Vec<String> {
        self.problems.iter().filter(|it| it.is_failure()).map(|it| it.text.clone()).collect()
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| !it.is_failure())
    }
}

/// `GET /api/status`
pub(super) async fn status(caller: Caller, _: Nothing) -> Result<StatusReport, ApiError> {
    Ok(StatusReport::of(collect(&caller.state).await))
}

async fn collect(state: &State) -> Facts {
    let node = &state.context;
    let (cluster, workers, peers) =
        tokio::join!(operations::cluster_report(state), directory::report(node), facts::of_peers(node));
    Facts { own: NodeFacts::of(node), peers, cluster, workers }
}

/// Updates the metric `starling_problems` when it is scraped. The semaphore allows one update at a time.
#[derive(Clone)]
pub(super) struct ProblemSampler(Arc<Semaphore>);

impl ProblemSampler {
    pub(super) fn new() -> ProblemSampler {
        ProblemSampler(Arc::new(Semaphore::new(1)))
    }

    /// Starts an update of the metric `starling_problems`, and waits up to `SCRAPE_WAIT` for it. Does nothing during an
    /// earlier update, or for `SCRAPE_PAUSE` after it.
    pub(super) async fn sample(&self, state: Shared) {
        let Ok(permit) = self.0.clone().try_acquire_owned() else { return };
        let (done, sampled) = oneshot::channel::<()>();
        #[expect(clippy::disallowed_methods, reason = "a stop need not wait for a sample")]
        tokio::spawn(async move {
            let facts = collect(&state).await;
            let all = problems::list(&facts);
            for kind in ProblemKind::ALL {
                let counted = all.iter().filter(|it| it.is_counted_at(&facts.own.node, *kind));
                state.metrics.problems.of(*kind).set(counted.map(|_| 1).sum());
            }
            drop(done);
            sleep(SCRAPE_PAUSE).await;
            drop(permit);
        });
        let _ = timeout(SCRAPE_WAIT, sampled).await;
    }
}
