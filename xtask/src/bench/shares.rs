//! Measures the share of the nodes' CPU time in each thread of which a node has only one. More cores do not relieve
//! such a thread, so it limits the size of a node.
//!
//! Invariant: only the time in which the generator's last step publishes counts, and not the joins before it.

use super::peers::Deployment;
use super::threads::{self, Thread};
use crate::{clock, server::Server};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::{Command, ExitStatus};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(200);

/// The threads of each node at one moment.
struct Sample {
    /// Seconds since the start of the generator.
    at: f64,
    nodes: Vec<Vec<Thread>>,
}

/// The samples of one run of the generator.
pub(super) struct Shares {
    samples: Vec<Sample>,
}

impl Shares {
    /// Runs the generator, and samples the nodes until it ends.
    pub(super) fn sample(deployment: &Deployment, load: &mut Command) -> Result<(ExitStatus, Shares)> {
        let (begin, mut samples) = (clock::now(), Vec::new());
        let mut generator = load.spawn().context("cannot start loadtest")?;
        loop {
            if let Some(status) = generator.try_wait()? {
                return Ok((status, Shares { samples }));
            }
            let nodes = deployment.servers.iter().map(Server::pid).map(|pid| threads::list(&pid));
            samples.push(Sample { at: begin.elapsed().as_secs_f64(), nodes: nodes.collect::<Result<_>>()? });
            std::thread::sleep(INTERVAL);
        }
    }

    /// The percentage of each such thread during the generator's `step`, by name, and that of the `largest`.
    pub(super) fn results(&self, step: &Value) -> Result<Value> {
        // The generator's clock starts a little after the process.
        let start = step["span_s"][0].as_f64().context("the step has no start")?;
        let window = start + INTERVAL.as_secs_f64()..start + step["seconds"].as_f64().unwrap_or_default();
        let mut samples = self.samples.iter().filter(|sample| window.contains(&sample.at));
        let (first, last) = samples.next().zip(samples.next_back()).context("the step is too short to sample")?;
        let percentages = percentages(first, last);
        let (name, largest) = percentages.iter().max_by(|a, b| a.1.total_cmp(b.1)).context("no thread was sampled")?;
        println!("the busiest single thread is `{name}`; percentages: {percentages:.1?}");
        Ok(json!({ "largest": largest, "by_name": percentages }))
    }
}

/// The percentage of all nodes' CPU time between two samples, for each name of a single thread. Names that differ only
/// in a final number, such as `shard-0` and `shard-1`, belong to a pool.
fn percentages(first: &Sample, last: &Sample) -> BTreeMap<String, f64> {
    let kind = |thread: &Thread| thread.name.trim_end_matches(|letter: char| letter.is_ascii_digit()).to_owned();
    let (mut total, mut singles) = (0.0, BTreeMap::<String, f64>::new());
    for (before, after) in first.nodes.iter().zip(&last.nodes) {
        for thread in after {
            let earlier_ns = before.iter().find(|earlier| earlier.id == thread.id).map_or(0, |earlier| earlier.used_ns);
            let used_ns = thread.used_ns.saturating_sub(earlier_ns) as f64;
            total += used_ns;
            if after.iter().filter(|other| kind(other) == kind(thread)).count() == 1 {
                *singles.entry(thread.name.clone()).or_default() += used_ns;
            }
        }
    }
    singles.into_iter().map(|(name, used_ns)| (name, 100.0 * used_ns / f64::max(total, 1.0))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: f64, used_ns: [u64; 4]) -> Sample {
        let thread = |(name, used_ns): (&str, u64)| Thread { id: name.to_owned(), name: name.to_owned(), used_ns };
        Sample {
            at,
            nodes: vec![["main", "mesh", "shard-0", "shard-1"].into_iter().zip(used_ns).map(thread).collect()],
        }
    }

    #[test]
    fn only_single_threads_have_a_share_and_only_the_step_counts() {
        let joins = [sample(0.0, [0; 4]), sample(2.5, [900, 0, 0, 0])];
        let rest = [sample(4.5, [910, 20, 30, 40]), sample(6.0, [5000, 20, 30, 40])];
        let shares = Shares { samples: joins.into_iter().chain(rest).collect() };
        let results = shares.results(&json!({ "span_s": [2.0, 6.5], "seconds": 3.0 })).unwrap();
        assert_eq!(results, json!({ "largest": 20.0, "by_name": { "main": 10.0, "mesh": 20.0 } }));
        assert!(shares.results(&json!({ "span_s": [2.0, 3.0], "seconds": 1.0 })).is_err());
    }
}
