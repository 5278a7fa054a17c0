//! The commands that a running cluster accepts, and their execution.
//!
//! Invariant: a command that changes pods returns when the desired state is reached, as `kubectl rollout status` does.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::network;
use crate::objects::Objects;

/// How long the pods may take to reach the desired state. A rollout of five production pods needs this long.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);
/// The number of journal entries that a status shows.
const EVENTS_SHOWN: usize = 12;

/// A command for a running cluster.
#[derive(Clone, Debug, Serialize, Deserialize, Subcommand)]
pub(crate) enum Request {
    /// Show the pods and the latest events.
    Status,
    /// Set the number of pods, as `kubectl scale` does.
    Scale {
        /// The number of pods.
        replicas: u32,
    },
    /// Replace all pods one after the other, as `kubectl rollout restart` does, or `kubectl set image` with a name.
    Rollout {
        /// The name of the image that the pods should run.
        #[arg(long)]
        image: Option<String>,
    },
    /// Evict a pod as `kubectl drain` does, if the disruption budget allows it.
    Drain {
        /// The pod's ordinal.
        pod: u32,
    },
    /// kill -9 the process of a pod.
    Kill {
        /// The pod's ordinal.
        pod: u32,
    },
    /// Run a program of the image in a pod, as `kubectl exec` does: `exec 0 -- /starling status`.
    Exec {
        /// The pod's ordinal.
        pod: u32,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        words: Vec<String>,
    },
    /// Partition pods from each other: `partition 0,1 2`. Clients and probes still reach all pods.
    Partition {
        /// The sides of the partition, each a list of ordinals. A pod that is on no side stays connected to all.
        #[arg(required = true, num_args = 2..)]
        sides: Vec<String>,
    },
    /// Let all pods reach each other again.
    Heal,
    /// Stop and delete all pods; volumes and secrets are kept.
    Down,
    /// Replace the objects.
    #[command(skip)]
    Apply {
        /// The rendered objects as JSON.
        objects: String,
        /// The new number of pods, if it should change.
        replicas: Option<u32>,
    },
}

impl Request {
    /// Executes the command and returns its output.
    pub(crate) async fn execute(self, cluster: &Rc<Cluster>) -> Result<String> {
        match self {
            Request::Status => return Ok(status(cluster)),
            Request::Scale { replicas } => cluster.scale(replicas),
            Request::Rollout { image } => {
                let now = cluster.journal.age().as_secs();
                cluster.apply(cluster.objects().rolled(image.as_deref(), now)?)?;
            }
            Request::Drain { pod } => drain(cluster, pod)?,
            Request::Kill { pod } => {
                let pod = cluster.pod(pod)?;
                pod.kill();
                return Ok(format!("killed {}", pod.name));
            }
            Request::Exec { pod, words } => {
                let output = cluster.pod(pod)?.exec(&words).await?;
                let text =
                    [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
                if !output.status.success() {
                    bail!("{}\n{} ended with {}", text.trim_end(), words.join(" "), output.status);
                }
                return Ok(text.trim_end().to_owned());
            }
            Request::Partition { sides } => return partition(cluster, &sides),
            Request::Heal => {
                heal(cluster)?;
                return Ok("all pods reach each other".to_owned());
            }
            Request::Down => {
                cluster.stop().await?;
                return Ok(summary(cluster));
            }
            Request::Apply { objects, replicas } => {
                cluster.apply(Objects::read(&objects)?)?;
                replicas.into_iter().for_each(|replicas| cluster.scale(replicas));
            }
        }
        let took = cluster.settled(SETTLE_TIMEOUT).await?;
        Ok(format!("{}\ndesired state reached after {:.1} s", status(cluster), took.as_secs_f64()))
    }
}

fn drain(cluster: &Cluster, ordinal: u32) -> Result<()> {
    let pod = cluster.pod(ordinal)?;
    if let Some(budget) = &cluster.objects().budget {
        let wanted = cluster.replicas() as usize;
        let ready = |pod: &&Rc<crate::pod::Pod>| pod.ready_since.get().is_some() && !pod.terminating.is_cancelled();
        let away = wanted.saturating_sub(cluster.pods().iter().filter(ready).count());
        // With the `AlwaysAllow` policy, a pod that is not ready can always be evicted.
        if pod.ready_since.get().is_some() && away >= budget.spec.max_unavailable as usize {
            bail!(
                "the disruption budget allows {} unavailable pods, and {away} are unavailable",
                budget.spec.max_unavailable
            );
        }
    }
    cluster.delete(ordinal)
}

/// Replaces any earlier partition with one between these sides.
pub(crate) fn partition(cluster: &Cluster, sides: &[String]) -> Result<String> {
    let side = |text: &String| -> Result<BTreeSet<u32>> {
        let number = |word: &str| word.trim().parse().with_context(|| format!("`{word}` is not a pod ordinal"));
        text.split(',').map(number).collect()
    };
    let sides: Vec<BTreeSet<u32>> = sides.iter().map(side).collect::<Result<_>>()?;
    heal(cluster)?;
    for side in &sides {
        let others = sides.iter().filter(|other| *other != side).flatten();
        let others: Vec<_> = others.map(|other| Ok(cluster.pod(*other)?.address)).collect::<Result<_>>()?;
        for pod in side {
            network::isolate(&cluster.pod(*pod)?.name, &others)?;
        }
    }
    cluster.journal.event("localset", &format!("partitioned: {sides:?}"));
    Ok("partitioned; `heal` undoes it".to_owned())
}

/// Removes every partition.
pub(crate) fn heal(cluster: &Cluster) -> Result<()> {
    cluster.pods().iter().filter(|pod| !pod.terminated.get()).try_for_each(|pod| network::isolate(&pod.name, &[]))
}

fn status(cluster: &Cluster) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "{:<14}{:<12}{:<10}{:<10}{:<14}AGE", "POD", "STATE", "REVISION", "RESTARTS", "ADDRESS");
    let mut pods = cluster.pods();
    pods.sort_by_key(|pod| pod.ordinal);
    for pod in pods {
        let state = match (pod.terminating.is_cancelled(), pod.ready_since.get()) {
            (true, _) => "ending",
            (false, Some(_)) => "ready",
            (false, None) => "not ready",
        };
        let (revision, age) = (&pod.revision.name, pod.created.elapsed().as_secs());
        let (name, restarts, address) = (&pod.name, pod.restarts.get(), pod.address.to_string());
        let _ = writeln!(text, "{name:<14}{state:<12}{revision:<10}{restarts:<10}{address:<14}{age} s");
    }
    let _ = writeln!(text, "\n{}", cluster.journal.last(EVENTS_SHOWN).join("\n"));
    text + &summary(cluster)
}

fn summary(cluster: &Cluster) -> String {
    match cluster.journal.faults().as_slice() {
        [] => "no faults".to_owned(),
        faults => format!("{} faults:\n{}", faults.len(), faults.join("\n")),
    }
}
