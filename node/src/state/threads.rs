//! The runtimes of the node's threads, and the fraction of time that each is busy.
//!
//! Each tokio runtime measures its own busy time. This module only reads the totals when metrics are scraped.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use tokio::runtime::Handle;

use crate::metrics::{ByThread, SecondsGauge};

/// The shortest interval that gives a meaningful busy ratio.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The monitored threads and their runtimes. A thread's index is its position in [`Threads::names`].
pub(crate) struct Threads {
    shards: usize,
    runtimes: Vec<OnceLock<Handle>>,
}

impl Threads {
    /// Creates an entry for each shard, the admin thread and, if `mesh` is set, the mesh thread. Each thread later
    /// calls `register`.
    pub(crate) fn new(shards: usize, mesh: bool) -> Threads {
        Threads { shards, runtimes: (0..shards + 1 + usize::from(mesh)).map(|_| OnceLock::new()).collect() }
    }

    /// The threads' names, as metrics and health checks show them.
    pub(crate) fn names(&self) -> Vec<String> {
        let shards = (0..self.shards).map(|shard| format!("shard-{shard}"));
        shards.chain(["admin", "mesh"].map(str::to_owned)).take(self.runtimes.len()).collect()
    }

    pub(crate) fn admin(&self) -> usize {
        self.shards
    }

    pub(crate) fn mesh(&self) -> usize {
        self.shards + 1
    }

    /// Registers the calling thread's runtime under the index `thread`.
    pub(crate) fn register(&self, thread: usize) {
        if let Some(place) = self.runtimes.get(thread) {
            place.get_or_init(Handle::current);
        }
    }

    /// The runtime of a thread. Until that has registered, this is the caller's own.
    pub(crate) fn runtime(&self, thread: usize) -> Handle {
        self.runtimes.get(thread).and_then(OnceLock::get).cloned().unwrap_or_else(Handle::current)
    }

    fn busy(&self) -> impl Iterator<Item = Duration> {
        self.runtimes.iter().map(|runtime| {
            runtime.get().map_or(Duration::ZERO, |runtime| runtime.metrics().worker_total_busy_duration(0))
        })
    }
}

/// The busy times at the previous sample.
#[derive(Debug, Default)]
pub(crate) struct BusySampler {
    at: Option<Instant>,
    busy: Vec<Duration>,
}

impl BusySampler {
    /// Sets each thread's busy ratio since the previous sample. Within `SAMPLE_INTERVAL_MIN` of that sample, the ratios
    /// stay unchanged.
    pub(crate) fn sample(&mut self, threads: &Threads, ratio: &ByThread<SecondsGauge>, now: Instant) {
        let passed = self.at.map(|at| now.saturating_duration_since(at));
        if passed.is_some_and(|passed| passed < SAMPLE_INTERVAL_MIN) {
            return;
        }
        let before = std::mem::replace(&mut self.busy, threads.busy().collect());
        self.at = Some(now);
        for (thread, (now, before)) in self.busy.iter().zip(before).enumerate() {
            if let (Some(ratio), Some(passed)) = (ratio.of(thread), passed) {
                // A runtime publishes its busy time only when it parks, so the ratio can include earlier work and
                // exceed 1.
                ratio.set(now.saturating_sub(before).div_duration_f64(passed).min(1.0));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{metrics::Metrics, runtime::clock};

    #[tokio::test]
    async fn a_thread_that_works_half_of_the_time_is_half_busy() {
        const WORK: Duration = Duration::from_millis(200);
        let threads = Threads::new(1, false);
        threads.register(0);
        let (metrics, mut sampler) =
            (Metrics::new(&["works".to_owned(), "does not run".to_owned()]), BusySampler::default());
        tokio::task::yield_now().await;
        let (begun, mut worked) = (clock::now(), Duration::ZERO);
        sampler.sample(&threads, &metrics.runtime_busy_ratio, begun);
        for _ in 0..3 {
            let start = clock::now();
            std::thread::sleep(WORK);
            worked += start.elapsed();
            tokio::time::sleep(WORK).await;
        }
        sampler.sample(&threads, &metrics.runtime_busy_ratio, clock::now());
        let ratio = |thread| metrics.runtime_busy_ratio.of(thread).unwrap().get();
        // A half, unless a busy machine has lengthened one of the sleeps.
        let expected = worked.div_duration_f64(begun.elapsed());
        assert!((ratio(0) - expected).abs() < 0.2, "{} instead of {expected}", ratio(0));
        assert_eq!(ratio(1).to_bits(), 0);
    }
}
