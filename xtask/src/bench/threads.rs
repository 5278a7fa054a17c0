//! Measures the CPU time of threads, above all of the nodes' `mesh` threads. The kernel reports it in nanoseconds.
//!
//! Invariant: the cost per message is the threads' CPU time under load minus their idle CPU time.

use super::peers::Deployment;
use crate::clock;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long the idle CPU time is sampled.
const IDLE: Duration = Duration::from_secs(5);

/// The idle CPU rate of the mesh threads, and their CPU time at the start of the load.
pub(super) struct Mesh {
    idle_ns_per_s: f64,
    from_ns: u64,
    from: Instant,
}

impl Mesh {
    /// Samples the idle nodes and starts the measurement.
    pub(super) fn watch(deployment: &Deployment) -> Result<Mesh> {
        let (before, begin) = (used_ns(deployment, Some("mesh"))?, clock::now());
        std::thread::sleep(IDLE);
        let (from_ns, from) = (used_ns(deployment, Some("mesh"))?, clock::now());
        Ok(Mesh { idle_ns_per_s: (from_ns - before) as f64 / (from - begin).as_secs_f64(), from_ns, from })
    }

    /// Returns the CPU microseconds per message of the generator's `step` and per second of an idle node, and the
    /// share of the step's CPU time. The share is an upper bound, because it includes the joins before the step.
    pub(super) fn results(&self, deployment: &Deployment, step: &Value) -> Result<Value> {
        let messages = step["accepted"].as_f64().unwrap_or_default();
        let idle_ns = self.idle_ns_per_s * self.from.elapsed().as_secs_f64();
        let busy_ns = ((used_ns(deployment, Some("mesh"))? - self.from_ns) as f64 - idle_ns).max(0.0);
        let nodes = deployment.pids().count().max(1) as f64;
        Ok(json!({
            "message_us": busy_ns / 1e3 / messages.max(1.0),
            "idle_us": self.idle_ns_per_s / 1e3 / nodes,
            "percent": step["server"]["cpu_seconds"].as_f64().map(|seconds| (busy_ns + idle_ns) / 1e7 / seconds),
        }))
    }
}

/// The CPU time of the deployment's threads with this name, or of all its threads.
pub(super) fn used_ns(deployment: &Deployment, name: Option<&str>) -> Result<u64> {
    deployment.pids().map(|pid| thread_ns(&pid, name)).sum()
}

fn thread_ns(pid: &str, name: Option<&str>) -> Result<u64> {
    Ok(list(pid)?.iter().filter(|thread| name.is_none_or(|name| thread.name == name)).map(|it| it.used_ns).sum())
}

/// A thread of a process, and its CPU time so far.
pub(super) struct Thread {
    pub(super) id: String,
    /// The first thread of a process is `main`. The kernel gives it the program's name, which unnamed threads inherit.
    pub(super) name: String,
    pub(super) used_ns: u64,
}

/// The threads of a process, without any that ends while they are read.
pub(super) fn list(pid: &str) -> Result<Vec<Thread>> {
    let mut threads = Vec::new();
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let task = task?;
        let read = |file: &str| std::fs::read_to_string(task.path().join(file));
        let (Ok(name), Ok(times)) = (read("comm"), read("schedstat")) else { continue };
        let first = times.split_whitespace().next().context("/proc/…/schedstat is empty")?;
        let used_ns = first.parse().context("/proc/…/schedstat holds no number")?;
        let id = task.file_name().to_string_lossy().into_owned();
        let name = if id == pid { "main" } else { name.trim() }.to_owned();
        threads.push(Thread { id, name, used_ns });
    }
    ensure!(!threads.is_empty(), "cannot read /proc/{pid}/task/…/schedstat");
    Ok(threads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_found_by_its_name() {
        let begin = clock::now();
        let worker = std::thread::Builder::new().name("xtask-burns".to_owned());
        let worker = worker.spawn(move || {
            while begin.elapsed() < Duration::from_millis(50) {}
            thread_ns("self", Some("xtask-burns")).unwrap()
        });
        assert!(worker.unwrap().join().unwrap() > 1_000_000);
        assert_eq!(thread_ns("self", Some("no-such-thread")).unwrap(), 0);
    }
}
