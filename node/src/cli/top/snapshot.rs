//! Computes the values that `top` displays from two samples of a node: rates and percentages.
//!
//! Invariants: the computation is pure. A value that a node did not report, or that needs a second sample, is `None`
//! and never zero. The counters of a restarted node count from zero.

use std::time::Instant;

use serde::Serialize;

use super::events::{self, EventRow, p99_bound};
use crate::{
    api::{
        LinkState, LoadReport, MemberReport, OpenReport,
        status::{StatusReport, problems::Problem},
        usage::events::EventsReport,
    },
    cli::workers::Summary,
    metrics::BOUNDS_MS,
};

/// One poll of the contacted node.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) status: StatusReport,
    pub(super) namespace: String,
    /// The namespace's rooms with their member counts, as fetched at `rooms_at`.
    pub(super) rooms: Vec<(String, u64)>,
    pub(super) rooms_at: Instant,
    /// The statistics by event name. `None` if the request for them has failed.
    pub(super) events: Option<EventsReport>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum SortOrder {
    /// By ordinal.
    #[default]
    Node,
    /// The most connections first.
    Connections,
    /// The most deliveries first.
    Deliveries,
}

/// Everything that `top` displays for one refresh.
#[derive(Debug, Serialize)]
pub(super) struct Dashboard {
    pub(super) nodes: Vec<Row>,
    pub(super) total: Total,
    pub(super) events: Vec<EventRow>,
    /// Rooms with their member counts, largest first.
    pub(super) rooms: Vec<(String, u64)>,
    pub(super) namespace: String,
    pub(super) safe_to_lose_one: bool,
    /// The texts of the problems that are failures, not warnings.
    pub(super) complaints: Vec<String>,
    pub(super) problems: Vec<Problem>,
    pub(super) order: SortOrder,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) workers: Option<Summary>,
}

/// Totals over all nodes that replied.
#[derive(Debug, Default, Serialize)]
pub(super) struct Total {
    pub(super) connections: u64,
    pub(super) published_per_second: Option<f64>,
    pub(super) delivered_per_second: Option<f64>,
    /// The 99th percentile of delivery time, in milliseconds. Each event loop iteration contributes its slowest
    /// delivery.
    pub(super) delivered_within_ms: Option<u64>,
}

/// The displayed values of one node.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) node: String,
    pub(super) state: &'static str,
    /// Whether none of the cluster's problems with the severity `Failure` concerns this node.
    pub(super) is_well: bool,
    pub(super) connections: Option<u64>,
    pub(super) published_per_second: Option<f64>,
    pub(super) delivered_per_second: Option<f64>,
    pub(super) delivered_within_ms: Option<u64>,
    pub(super) lagging: Option<u64>,
    /// CPU use, in percent of one core.
    pub(super) cpu_percent: Option<u64>,
    pub(super) memory_bytes: Option<u64>,
    /// Open files, in percent of the limit.
    pub(super) files_percent: Option<u64>,
    pub(super) uptime_s: Option<u64>,
    /// The link from the contacted node; `None` for that node itself.
    pub(super) link: Option<Link>,
    pub(super) slots: Option<OpenReport>,
}

#[derive(Debug, Serialize)]
pub(super) struct Link {
    pub(super) state: LinkState,
    pub(super) rtt_us: u64,
}

impl SortOrder {
    pub(super) fn next(self) -> SortOrder {
        match self {
            SortOrder::Node => SortOrder::Connections,
            SortOrder::Connections => SortOrder::Deliveries,
            SortOrder::Deliveries => SortOrder::Node,
        }
    }
}

/// The change in a node's counters between two samples.
struct Delta {
    seconds: f64,
    load: LoadReport,
}

impl Dashboard {
    /// The table of workers followed by an empty line, or nothing outside worker mode.
    pub(super) fn worker_lines(&self) -> Vec<String> {
        self.workers.iter().flat_map(|workers| workers.lines().into_iter().chain([String::new()])).collect()
    }

    /// Computes the values for the sample `now`. Rates need the previous sample, `before`.
    pub(super) fn new(before: Option<&Sample>, now: &Sample, order: SortOrder) -> Dashboard {
        let (status, report) = (&now.status, &now.status.cluster);
        let changes: Vec<_> = report.members.iter().map(|member| change(before, now, member)).collect();
        let mut nodes: Vec<Row> =
            report.members.iter().zip(&changes).map(|(member, change)| row(status, member, change.as_ref())).collect();
        match order {
            SortOrder::Node => {}
            SortOrder::Connections => nodes.sort_by_key(|row| std::cmp::Reverse(row.connections)),
            SortOrder::Deliveries => {
                let rate = |row: &Row| row.delivered_per_second.unwrap_or(-1.0);
                nodes.sort_by(|a, b| rate(b).total_cmp(&rate(a)));
            }
        }
        let sum = |rate: fn(&Row) -> Option<f64>| {
            let rates: Vec<f64> = nodes.iter().filter_map(rate).collect();
            (!rates.is_empty()).then(|| rates.iter().sum())
        };
        let mut times = [0; BOUNDS_MS.len() + 1];
        for change in changes.iter().flatten() {
            times.iter_mut().zip(change.load.delivery_times).for_each(|(sum, count)| *sum += count);
        }
        let total = Total {
            connections: nodes.iter().filter_map(|row| row.connections).sum(),
            published_per_second: sum(|row| row.published_per_second),
            delivered_per_second: sum(|row| row.delivered_per_second),
            delivered_within_ms: p99_bound(&times),
        };
        let mut rooms = now.rooms.clone();
        rooms.sort_by(|(a, small), (b, large)| large.cmp(small).then_with(|| a.cmp(b)));
        Dashboard {
            nodes,
            total,
            events: now.events.as_ref().map(events::rows).unwrap_or_default(),
            rooms,
            namespace: now.namespace.clone(),
            safe_to_lose_one: report.safe_to_lose_one,
            complaints: status.failures(),
            problems: status.problems.clone(),
            workers: Summary::of(status),
            order,
        }
    }
}

fn change(before: Option<&Sample>, now: &Sample, member: &MemberReport) -> Option<Delta> {
    let (load, before) = (member.load?, before?);
    let seconds = now.at.saturating_duration_since(before.at).as_secs_f64();
    let same = before.status.cluster.members.iter().find(|old| old.node == member.node)?;
    // If the node has restarted, its counters began again at zero.
    let old = if same.generation == member.generation { same.load? } else { LoadReport::default() };
    let since = |now: u64, old: u64| now.saturating_sub(old);
    let mut delivery_times = load.delivery_times;
    delivery_times.iter_mut().zip(old.delivery_times).for_each(|(count, old)| *count = since(*count, old));
    let load = LoadReport {
        published: since(load.published, old.published),
        delivered: since(load.delivered, old.delivered),
        cpu_ms: since(load.cpu_ms, old.cpu_ms),
        delivery_times,
        ..load
    };
    (seconds > 0.0).then_some(Delta { seconds, load })
}

fn row(status: &StatusReport, member: &MemberReport, change: Option<&Delta>) -> Row {
    let load = member.load;
    let rate = |count: fn(&LoadReport) -> u64| change.map(|change| float(count(&change.load)) / change.seconds);
    let link = status.cluster.links.iter().find(|link| link.node == member.node);
    Row {
        node: member.node.clone(),
        state: member.condition(),
        is_well: !status.problems.iter().any(|it| it.is_failure() && it.node.as_ref() == Some(&member.node)),
        connections: member.connections,
        published_per_second: rate(|load| load.published),
        delivered_per_second: rate(|load| load.delivered),
        delivered_within_ms: change.and_then(|change| p99_bound(&change.load.delivery_times)),
        lagging: load.map(|load| load.lagging),
        cpu_percent: rate(|load| load.cpu_ms / 10).map(rounded),
        memory_bytes: load.map(|load| load.memory_bytes).filter(|bytes| *bytes > 0),
        files_percent: load.and_then(|load| load.files.saturating_mul(100).checked_div(load.files_max)),
        uptime_s: load.map(|load| load.uptime_s),
        link: link.map(|link| Link { state: link.state, rtt_us: link.rtt_us }),
        slots: member.open,
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts per second are far below 2^53")]
fn float(number: u64) -> f64 {
    number as f64
}

/// Rounds a rate, which is never negative.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(super) fn rounded(number: f64) -> u64 {
    number.round() as u64
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        api::{ClusterReport, LinkReport},
        links::directory::WorkersReport,
        runtime::clock,
    };

    /// A sample of three nodes, taken `seconds` after `start`.
    pub(in crate::cli::top) fn sample(start: Instant, seconds: u64) -> Sample {
        let member = |ordinal: u16| {
            let (number, mut delivery_times) = (u64::from(ordinal), [0; 13]);
            (delivery_times[0], delivery_times[4]) = (100 * seconds, seconds);
            let load = LoadReport {
                uptime_s: 90_000 + seconds,
                published: 500 + 40 * seconds,
                delivered: 1_000 + (number + 1) * 44_000 * seconds,
                delivery_times,
                lagging: number,
                cpu_ms: 410 * seconds,
                memory_bytes: 512 << 20,
                files: 6_412,
                files_max: 20_000,
            };
            MemberReport {
                connections: Some(6_412 * (number + 1)),
                open: Some(OpenReport { owned: 12, replica: 10, syncing: 0, witness: 11, single_copy: 0 }),
                load: Some(load),
                ..MemberReport::alive(&format!("starling-{ordinal}"), ordinal)
            }
        };
        let link = |ordinal: u16| LinkReport { node: format!("starling-{ordinal}"), rtt_us: 420, state: LinkState::Up };
        let report = ClusterReport {
            members: (0..3).map(member).collect(),
            links: vec![link(1), link(2)],
            copies: 2,
            ..ClusterReport::default()
        };
        let rooms = [("b", 3), ("lobby", 1_204), ("a", 3)].map(|(room, members)| (room.to_owned(), members)).to_vec();
        let at = start + Duration::from_secs(seconds);
        let (cluster, workers) = (report.summarize(), WorkersReport::default());
        let status = StatusReport { healthy: true, problems: Vec::new(), cluster, workers };
        Sample { at, status, namespace: "/".to_owned(), rooms, rooms_at: at, events: None }
    }

    #[test]
    fn rates_need_two_samples() {
        let start = clock::now();
        let (first, second) = (sample(start, 0), sample(start, 2));
        let alone = Dashboard::new(None, &first, SortOrder::Node);
        assert_eq!((alone.total.connections, alone.total.delivered_per_second), (38_472, None));
        assert_eq!(alone.nodes[0].cpu_percent, None);
        let dashboard = Dashboard::new(Some(&first), &second, SortOrder::Deliveries);
        let rates: Vec<_> =
            dashboard.nodes.iter().map(|row| (&*row.node, row.delivered_per_second.map(rounded))).collect();
        assert_eq!(rates, [("starling-2", Some(132_000)), ("starling-1", Some(88_000)), ("starling-0", Some(44_000))]);
        assert_eq!(
            (dashboard.total.delivered_per_second.map(rounded), dashboard.total.delivered_within_ms),
            (Some(264_000), Some(1))
        );
        assert_eq!((dashboard.nodes[0].cpu_percent, dashboard.nodes[0].files_percent), (Some(41), Some(32)));
        assert_eq!(dashboard.rooms.iter().map(|(room, _)| &**room).collect::<Vec<_>>(), ["lobby", "a", "b"]);
        assert_eq!(dashboard.complaints, Vec::<String>::new());
    }

    #[test]
    fn a_restarted_node_counts_from_zero_and_an_unreachable_one_has_no_values() {
        let start = clock::now();
        let (first, mut second) = (sample(start, 10), sample(start, 11));
        second.status.cluster.members[1].generation = 2;
        second.status.cluster.members[1].load = Some(LoadReport { delivered: 7, ..LoadReport::default() });
        (second.status.cluster.members[2].load, second.status.cluster.members[2].connections) = (None, None);
        let dashboard = Dashboard::new(Some(&first), &second, SortOrder::Connections);
        assert_eq!(
            dashboard.nodes.iter().map(|row| &*row.node).collect::<Vec<_>>(),
            ["starling-1", "starling-0", "starling-2"]
        );
        assert_eq!(dashboard.nodes[0].delivered_per_second.map(rounded), Some(7));
        assert_eq!((dashboard.nodes[2].delivered_per_second, dashboard.nodes[2].lagging), (None, None));
    }

    #[test]
    fn the_99th_percentile_is_a_bucket_bound() {
        assert_eq!(p99_bound(&[0; 13]), None);
        let mut counts = [0; 13];
        (counts[0], counts[3]) = (99, 1);
        assert_eq!(p99_bound(&counts), Some(1));
        counts[3] = 2;
        assert_eq!(p99_bound(&counts), Some(8));
        counts[12] = 10;
        assert_eq!(p99_bound(&counts), Some(u64::MAX));
    }
}
