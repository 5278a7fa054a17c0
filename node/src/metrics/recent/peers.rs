//! Copies of the other nodes' traffic, so that the charts keep the past of a node that has stopped or was lost.
//!
//! A peer sends its traffic only when something has changed. Its last gauge values, such as the connection count,
//! therefore stay valid for as long as it runs.
//!
//! Invariant: the copies cover at most an hour, and take about [`BYTES_MAX`] at most.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use super::{KEPT_SECONDS, Steps, Traffic};

const BYTES_MAX: usize = 2 << 20;

/// Identifies one run of a node's process: the node's number (ordinal) and the run's generation.
pub(crate) type Run = (u16, u64);

/// An encoded [`Traffic`], with the end of its interval in Unix seconds.
type Point = (u64, Box<[u8]>);

#[derive(Debug, Default)]
struct Series {
    /// The peer's traffic in each interval, oldest first.
    points: VecDeque<Point>,
    bytes: usize,
    /// The last Unix second at which the peer was known to run.
    alive_at: u64,
}

impl Series {
    fn push(&mut self, traffic: &Traffic) {
        let time = traffic.time / 1_000;
        if self.points.back().is_none_or(|(last, _)| *last < time)
            && let Ok(encoded) = postcard::to_extend(traffic, Vec::new())
        {
            self.bytes += size_of::<Point>() + encoded.len();
            self.points.push_back((time, encoded.into()));
        }
    }

    fn drop_oldest(&mut self) {
        self.bytes -= self.points.pop_front().map_or(0, |(_, encoded)| size_of::<Point>() + encoded.len());
    }

    fn add_to(&self, sum: &mut Traffic, (start, end): (u64, u64)) {
        let decode = |(_, encoded): &Point| postcard::from_bytes::<Traffic>(encoded).unwrap_or_default();
        let [from, to] = [start, end].map(|bound| self.points.partition_point(|(time, _)| *time <= bound));
        self.points.range(from..to).for_each(|point| sum.add_counters(decode(point)));
        if to > 0 && end <= self.alive_at {
            sum.add_gauges(&decode(&self.points[to - 1]));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct PeerTraffic(Mutex<BTreeMap<Run, Series>>);

impl PeerTraffic {
    /// Stores the traffic `points` that a peer has sent, skipping those already stored. `points` must be sorted by
    /// time.
    pub(crate) fn record(&self, run: Run, points: &[Traffic], now: u64) {
        let all = &mut *self.0.lock();
        let series = all.entry(run).or_default();
        points.iter().for_each(|point| series.push(point));
        series.alive_at = now;
        while all.values().map(|series| series.bytes).sum::<usize>() > BYTES_MAX {
            all.values_mut().max_by_key(|series| series.bytes).into_iter().for_each(Series::drop_oldest);
        }
    }

    /// Records which peers are alive at `now`, and drops traffic data older than `KEPT_SECONDS`. Call it every second.
    pub(crate) fn review(&self, alive: impl Iterator<Item = Run>, now: u64) {
        let all = &mut *self.0.lock();
        for run in alive {
            all.entry(run).and_modify(|series| series.alive_at = now);
        }
        let horizon = now.saturating_sub(KEPT_SECONDS);
        all.retain(|_, series| {
            // Keep the last point before `horizon`, because it holds the gauges' values at that time.
            while series.points.get(1).is_some_and(|(time, _)| *time <= horizon) {
                series.drop_oldest();
            }
            series.alive_at > horizon && !series.points.is_empty()
        });
    }

    /// The summed traffic of all peer processes but those in `except`, for each interval of `steps` that has any.
    pub(crate) fn read(&self, steps: Steps, except: &[Run]) -> Vec<Traffic> {
        let all = self.0.lock();
        let wanted = Vec::from_iter(all.iter().filter(|(run, _)| !except.contains(run)).map(|(_, series)| series));
        let sum = |interval: (u64, u64)| {
            let mut sum = Traffic::default();
            wanted.iter().for_each(|series| series.add_to(&mut sum, interval));
            (sum != Traffic::default()).then_some(Traffic { time: interval.1 * 1_000, ..sum })
        };
        steps.intervals().filter_map(sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: Run = (1, 1);

    fn point(second: u64, connections: u64, received: u64) -> Traffic {
        Traffic { time: second * 1_000, connections, received, ..Traffic::default() }
    }

    #[test]
    fn gauges_hold_while_the_peer_runs_and_a_repeated_point_counts_once() {
        let peers = PeerTraffic::default();
        peers.record(PEER, &[point(102, 4, 1), point(104, 10, 5)], 105);
        peers.record(PEER, &[point(104, 10, 5), point(106, 10, 2)], 107);
        peers.review([PEER].into_iter(), 109);
        peers.review([].into_iter(), 112);
        let steps = Steps::last(20, 113_000);
        assert_eq!(peers.read(steps, &[]), [point(108, 10, 0), point(106, 10, 2), point(104, 10, 5), point(102, 4, 1)]);
        assert_eq!(peers.read(steps, &[PEER]), []);
        assert_eq!(peers.read(Steps::last(3_600, 121_000), &[]), [point(120, 0, 8)]);
    }

    #[test]
    fn an_idle_peer_keeps_its_gauges_and_a_departed_one_is_dropped_after_an_hour() {
        let peers = PeerTraffic::default();
        for run in [PEER, (2, 1)] {
            peers.record(run, &[point(2, 1, 0), point(4, 3, 0)], 5);
        }
        peers.review([PEER].into_iter(), 9_000);
        assert_eq!(peers.read(Steps::last(2, 9_001_000), &[]), [point(9_000, 3, 0)]);
        assert_eq!(Vec::from_iter(peers.0.lock().values().map(|series| series.points.len())), [1]);
    }

    #[test]
    fn the_traffic_of_many_busy_peers_stays_within_the_memory_limit() {
        let peers = PeerTraffic::default();
        let points = Vec::from_iter((1..=1_800).map(|step| point(2 * step, 1_000, 1_000)));
        (0..40).for_each(|ordinal| peers.record((ordinal, 1), &points, 3_600));
        assert!(peers.0.lock().values().map(|series| series.bytes).sum::<usize>() <= BYTES_MAX);
        assert_eq!(peers.read(Steps::last(2, 3_601_000), &[]), [point(3_600, 40_000, 40_000)]);
    }
}
