//! The autoscaler loop: reads the metric from every pod and applies the decision of `autoscaler`.
//!
//! Invariants: values come from the pods' `/metrics`, summed per pod as in `prometheus-adapter.yaml`; the loop does
//! nothing if no autoscaler was rendered.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::autoscaler::{History, recommend, sum};
use crate::cluster::Cluster;
use crate::objects::bytes;

/// The default sync period of the Kubernetes autoscaler.
const SYNC_PERIOD: Duration = Duration::from_secs(15);

/// Runs the autoscaler loop forever.
pub(crate) async fn run(cluster: Rc<Cluster>) {
    let mut history = History::default();
    loop {
        sleep(SYNC_PERIOD).await;
        if let Err(error) = sync(&cluster, &mut history).await {
            cluster.journal.event("autoscaler", &format!("{error:#}"));
        }
    }
}

async fn sync(cluster: &Cluster, history: &mut History) -> Result<()> {
    let objects = cluster.objects();
    let Some(scaler) = &objects.autoscaler else { return Ok(()) };
    let replicas = cluster.replicas();
    // As in Kubernetes, scaling to zero disables the autoscaler.
    if replicas == 0 {
        return Ok(());
    }
    let mut wanted = 0;
    for metric in &scaler.spec.metrics {
        let (name, target) = (&metric.pods.metric.name, &metric.pods.target.average_value);
        let target = bytes(target).and_then(|target| u32::try_from(target).ok()).map_or(0.0, f64::from);
        let values: Vec<f64> = read(cluster, name).await.into_values().collect();
        let recommended = recommend(replicas, &values, target);
        let total: f64 = values.iter().sum();
        let message = format!(
            "{total} {name} on {} of {replicas} pods, target {target} each: {recommended} pods recommended",
            values.len()
        );
        cluster.journal.event("autoscaler", &message);
        wanted = wanted.max(recommended);
    }
    // Do not scale if the replica count was changed manually while the metrics were read: that change takes precedence,
    // and the values are stale.
    if cluster.replicas() != replicas {
        return Ok(());
    }
    cluster.scale(history.decide(&scaler.spec, replicas, wanted, Instant::now()));
    Ok(())
}

/// A metric's value on each pod that replies, by ordinal. Terminating pods are skipped.
pub(crate) async fn read(cluster: &Cluster, metric: &str) -> BTreeMap<u32, f64> {
    let mut values = BTreeMap::new();
    for pod in cluster.pods().iter().filter(|pod| !pod.terminating.is_cancelled()) {
        if let Some(response) = pod.get("/metrics").await.filter(|response| response.status == 200) {
            values.insert(pod.ordinal, sum(&response.body, metric));
        }
    }
    values
}
