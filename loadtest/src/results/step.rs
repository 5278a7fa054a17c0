//! The results of one measurement (a hold of the plan), merged over all workers and checked against the expectations.
//!
//! Percentiles come from merged histograms. A message's last-member latency is the maximum over all workers.

mod merge;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

use super::journey::JourneyFigures;
use super::ramp::{RampFigures, RampTotals};
use crate::monitor::server::Usage;
use crate::scenario::expect::{Counter, Expectation, Metric, Quantile, Series};
use crate::scenario::plan::Pace;
use crate::settings::Settings;
use crate::util::stats::{Latency, Summary, sum_counts};
use crate::worker::messages::{PublishResult, ReceiveResult, SlowReaders};

/// A measurement is invalid if the load generator sends later than scheduled by more than this, at the 99th percentile.
const SLIP_MAX_MS: f64 = 5.0;
/// The same for a journey that meets its expectations of time. Its pauses are random, so a small delay changes no load.
const JOURNEY_SLIP_MAX_MS: f64 = 250.0;
/// A measurement is invalid if a worker uses more than this share of a core, because the worker may be the bottleneck.
const CORE_MAX: f64 = 0.95;

/// The raw measurements from which a [`Step`] is built.
#[derive(Debug)]
pub(crate) struct Measured<'a> {
    /// The planned number of members.
    pub(crate) members: u32,
    /// The publish rate, or in a closed loop the number of messages in flight per publisher.
    pub(crate) pace: Pace,
    /// Start and end, in seconds since the run began.
    pub(crate) span_s: (f64, f64),
    /// The results of the preceding ramp.
    pub(crate) arrival: RampTotals,
    /// The publishing results of each worker.
    pub(crate) published: Vec<&'a PublishResult>,
    /// The receiving results of each worker.
    pub(crate) settled: Vec<&'a ReceiveResult>,
    /// Server usage before any client connected, before the first message, and after the last message.
    pub(crate) usage: (Option<Usage>, Option<Usage>, Option<Usage>),
    /// Time between the last two usage samples.
    pub(crate) seconds: f64,
}

/// The results of one measurement.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Step {
    /// Time of the first message and of the final count, in seconds since the run began.
    pub(crate) span_s: (f64, f64),
    /// The publish rate or closed-loop window. For a journey, it is the achieved rate of probes.
    pub(crate) pace: Pace,
    pub(crate) members: u32,
    /// Members that kept their session for the whole measurement. `orders` compares only these.
    pub(crate) stayed: u32,
    /// Members that were joined at the start.
    pub(crate) present: u32,
    /// Members that should have been joined at the end but were not.
    pub(crate) away: u32,
    /// Members that left through churn; each was replaced.
    pub(crate) left: u64,
    /// Connections dropped by the disconnect storm.
    pub(crate) struck: u64,
    /// Members that were back in their room after losing their connection.
    pub(crate) returned: u64,
    /// Returned members whose session was recovered. They count as having stayed and must receive missed messages.
    pub(crate) recovered: u64,
    /// Results for slow readers, which all other fields exclude.
    pub(crate) slow: SlowReaders,
    /// Presence notifications received.
    pub(crate) notices: u64,
    pub(crate) publishers: u16,
    /// Whether the publishers were in their rooms. What they received is not counted.
    #[serde(default)]
    pub(crate) publishers_joined: bool,
    /// Duration of publishing.
    pub(crate) seconds: f64,
    pub(crate) sent: u64,
    pub(crate) accepted: u64,
    pub(crate) delivered: u64,
    /// Deliveries per second during publishing.
    pub(crate) deliveries_per_second: f64,
    /// Bytes that members read from their sockets per delivery, including framing and TLS; null without deliveries.
    pub(crate) bytes_per_delivery: Option<f64>,
    /// Missing deliveries whose message was sent during one of the member's sessions.
    pub(crate) lost: u64,
    /// Missing deliveries whose message was sent while the member had no session, or was in flight when one ended.
    #[serde(default)]
    pub(crate) missed: u64,
    /// The seconds in which lost or missed messages were sent.
    #[serde(default)]
    pub(crate) losses: Vec<LossSecond>,
    /// The part of `lost` in whose place the member received `room:gap`.
    #[serde(default)]
    pub(crate) lost_announced: u64,
    /// The `room:gap` notices that members received.
    #[serde(default)]
    pub(crate) gaps: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    /// The most distinct message orders observed in any room; 1 means that all members of each room agree.
    pub(crate) orders: u64,
    pub(crate) foreign: u64,
    pub(crate) disconnects: u64,
    /// Unexpected disconnects by reason.
    #[serde(default)]
    pub(crate) disconnect_reasons: BTreeMap<String, u64>,
    pub(crate) refused: u64,
    pub(crate) unanswered: u64,
    pub(crate) refusals: BTreeMap<String, u64>,
    pub(crate) offsets_back: u64,
    pub(crate) epochs_changed: u64,
    pub(crate) stalls: u64,
    pub(crate) retries: u64,
    pub(crate) joins_resent: u64,
    /// Failed connection attempts by reason, including those that were retried.
    pub(crate) connect_failures: BTreeMap<String, u64>,
    /// The fewest and most history items in a join ack.
    pub(crate) history: Option<(u32, u32)>,
    /// The ramp before this measurement; null if no client connected in it.
    pub(crate) ramp: Option<RampFigures>,
    pub(crate) latency: Latencies,
    /// Omitted if the scenario has no journey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) journey: Option<JourneyFigures>,
    pub(crate) generator: Generator,
    pub(crate) server: Option<ServerFigures>,
    pub(crate) checks: Vec<Check>,
    /// Percentile curves of `deliver`, `local` and `remote`, as (quantile from 0 to 1, milliseconds) points.
    pub(crate) spectrum: BTreeMap<&'static str, Vec<(f64, f64)>>,
    #[serde(skip)]
    series: BTreeMap<&'static str, Latency>,
}

/// The missing deliveries of the messages of one second.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct LossSecond {
    /// The start of that second, in seconds since the run began.
    pub(crate) at_s: f64,
    pub(crate) lost: u64,
    pub(crate) missed: u64,
}

/// Summaries of a step's latency distributions.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Latencies {
    /// Intended send time to arrival.
    pub(crate) deliver: Summary,
    /// Delivery latency where publisher and member use the same target.
    pub(crate) local: Summary,
    /// Delivery latency where publisher and member use different targets.
    pub(crate) remote: Summary,
    /// Intended send time to arrival at the last member.
    pub(crate) last: Summary,
    /// Intended send time to the publish ack.
    pub(crate) publish: Summary,
    /// Start of the TCP connection to the Socket.IO CONNECT reply.
    pub(crate) connect: Summary,
    /// Join request to its ack.
    pub(crate) join: Summary,
    /// Connection loss until the member is back in its room.
    pub(crate) reconnect: Summary,
}

/// Health of the load generator during a step.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Generator {
    /// Intended to actual send time.
    pub(crate) slip: Summary,
    /// Cores used by each worker while publishing.
    pub(crate) cores: Vec<f64>,
    /// Reasons why the generator may have limited the results; empty if the step is valid.
    pub(crate) invalid: Vec<String>,
}

/// Server resource usage during a step.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(crate) struct ServerFigures {
    pub(crate) cpu_seconds: f64,
    pub(crate) cores: f64,
    pub(crate) cpu_seconds_per_million: f64,
    pub(crate) rss_bytes: u64,
    pub(crate) rss_peak_bytes: u64,
    /// Memory growth since before any client connected, per member and publisher.
    pub(crate) rss_bytes_per_connection: f64,
    pub(crate) threads: u64,
}

/// The result of one expectation.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Check {
    pub(crate) expectation: String,
    pub(crate) value: Option<f64>,
    pub(crate) passed: bool,
    /// Whether a late generator could be to blame for a failure.
    pub(crate) about_time: bool,
}

impl Latencies {
    fn of(series: &BTreeMap<&'static str, Latency>) -> Latencies {
        let summary = |name| series.get(name).map(Latency::summary).unwrap_or_default();
        Latencies {
            deliver: summary("deliver"),
            local: summary("local"),
            remote: summary("remote"),
            last: summary("last"),
            publish: summary("publish"),
            connect: summary("connect"),
            join: summary("join"),
            reconnect: summary("reconnect"),
        }
    }
}

impl Step {
    /// The deliveries that are missing without a `room:gap`.
    pub(crate) fn lost_silently(&self) -> u64 {
        self.lost.saturating_sub(self.lost_announced)
    }

    /// Merges the workers' results and evaluates the expectations.
    pub(crate) fn new(settings: &Settings, measured: Measured<'_>) -> Step {
        let Measured { members, pace, span_s, arrival, published, settled, usage, seconds } = measured;
        let series = merge::series(&arrival, &published, &settled);
        let sum_published = |of: fn(&PublishResult) -> u64| published.iter().map(|one| of(one)).sum::<u64>();
        let sum_settled = |of: fn(&ReceiveResult) -> u64| settled.iter().map(|one| of(one)).sum::<u64>();
        let sent = sum_published(|one| one.accounts.iter().map(|account| u64::from(account.sent)).sum());
        let refused = sum_published(|one| one.codes.values().sum());
        let unanswered = sum_published(|one| one.unanswered);
        let delivered = sum_settled(|one| one.delivered);
        let stayed = settled.iter().map(|one| one.members).sum();
        let connections = f64::from(stayed) + f64::from(settings.publishers);
        let curve = |name| Some((name, series.get(name)?.spectrum())).filter(|(_, curve)| !curve.is_empty());
        let mut step = Step {
            span_s,
            pace,
            members,
            stayed,
            present: settled.iter().map(|one| one.present).sum(),
            away: settled.iter().map(|one| one.away).sum(),
            left: sum_settled(|one| one.moves.left),
            struck: sum_settled(|one| one.moves.struck),
            returned: sum_settled(|one| one.moves.returned),
            recovered: sum_settled(|one| one.moves.recovered),
            slow: SlowReaders {
                members: settled.iter().map(|one| one.slow.members).sum(),
                delivered: sum_settled(|one| one.slow.delivered),
                cut: sum_settled(|one| one.slow.cut),
            },
            notices: sum_settled(|one| one.notices),
            publishers: settings.publishers,
            publishers_joined: settings.publishers_join,
            seconds: published.iter().map(|one| one.window_ns as f64 / 1e9).fold(0.0, f64::max),
            sent,
            accepted: sent.saturating_sub(refused + unanswered),
            delivered,
            deliveries_per_second: published.iter().map(|one| per_second(one.delivered, one.window_ns)).sum(),
            bytes_per_delivery: (delivered > 0).then(|| sum_settled(|one| one.bytes) as f64 / delivered as f64),
            lost: sum_settled(|one| one.lost),
            missed: sum_settled(|one| one.undelivered.values().map(|second| second.missed).sum()),
            losses: merge::losses(&settled, span_s.0),
            lost_announced: sum_settled(|one| one.lost_announced),
            gaps: sum_settled(|one| one.gaps),
            duplicated: sum_settled(|one| one.duplicated),
            reordered: sum_settled(|one| one.reordered),
            orders: merge::orders(&settled),
            foreign: sum_settled(|one| one.foreign),
            disconnects: sum_settled(|one| one.disconnects),
            disconnect_reasons: sum_counts(settled.iter().map(|one| &one.disconnect_reasons)),
            refused,
            unanswered,
            refusals: sum_counts(published.iter().map(|one| &one.codes)),
            offsets_back: sum_published(|one| one.offsets_back),
            epochs_changed: sum_published(|one| one.epochs_changed),
            stalls: sum_published(|one| one.stalls),
            retries: arrival.retries,
            joins_resent: arrival.joins_resent,
            connect_failures: arrival.reasons,
            history: arrival.history.filter(|_| settings.history > 0 && settings.dialect.is_starling()),
            ramp: arrival.figures,
            latency: Latencies::of(&series),
            journey: None,
            generator: Generator::default(),
            server: server(usage, seconds, delivered, connections),
            checks: Vec::new(),
            spectrum: ["deliver", "local", "remote"].into_iter().filter_map(curve).collect(),
            series,
        };
        step.evaluate(settings, &published, &settled);
        step
    }

    /// Adds the results of a journey, the checks and the generator's health.
    fn evaluate(&mut self, settings: &Settings, published: &[&PublishResult], settled: &[&ReceiveResult]) {
        if let Some(journey) = &settings.journey {
            self.journey = Some(JourneyFigures::new(&journey.compiled, settled, &mut self.series));
            self.pace = Pace::Open { per_second: self.sent as f64 / self.seconds.max(1e-9) };
        }
        self.checks = settings.expectations.iter().map(|expectation| self.check(expectation)).collect();
        let is_in_time = self.checks.iter().all(|check| check.passed || !check.about_time);
        let slip_max_ms = if self.journey.is_some() && is_in_time { JOURNEY_SLIP_MAX_MS } else { SLIP_MAX_MS };
        let slip = self.series.get("slip").map(Latency::summary).unwrap_or_default();
        self.generator = generator(self.pace, published, slip, slip_max_ms);
        // `try` checks the steps, and measures nothing.
        if settings.is_try() {
            self.generator.invalid.clear();
        }
    }

    /// Whether every expectation is met.
    pub(crate) fn passes(&self) -> bool {
        self.checks.iter().all(|check| check.passed)
    }

    /// The value of a metric, or `None` if it was not measured. Latencies are in milliseconds.
    pub(crate) fn value(&self, metric: Metric) -> Option<f64> {
        let count = |number: u64| Some(number as f64);
        match metric {
            Metric::Latency(series, quantile) => self.quantile(series, quantile),
            Metric::Count(Counter::Lost) => count(self.lost),
            Metric::Count(Counter::LostSilently) => count(self.lost_silently()),
            Metric::Count(Counter::Missed) => count(self.missed),
            Metric::Count(Counter::Foreign) => count(self.foreign),
            Metric::Count(Counter::Gaps) => count(self.gaps),
            Metric::Count(Counter::Duplicated) => count(self.duplicated),
            Metric::Count(Counter::Reordered) => count(self.reordered),
            Metric::Count(Counter::Orders) => count(self.orders),
            Metric::Count(Counter::Absent) => count(u64::from(self.members.saturating_sub(self.present))),
            Metric::Count(Counter::Away) => count(u64::from(self.away)),
            Metric::Count(Counter::Disconnects) => count(self.disconnects),
            Metric::Count(Counter::Refused) => count(self.refused + self.unanswered),
            Metric::Count(Counter::OffsetsBack) => count(self.offsets_back),
            Metric::Count(Counter::Failed) => count(self.journey.as_ref()?.failed),
            Metric::Count(Counter::Rate) => Some(self.deliveries_per_second),
            Metric::Count(Counter::CpuPerMillion) => self.server.map(|server| server.cpu_seconds_per_million),
            Metric::Count(Counter::RssPerConnection) => self.server.map(|server| server.rss_bytes_per_connection),
        }
    }

    fn quantile(&self, series: Series, quantile: Quantile) -> Option<f64> {
        let name = match series {
            Series::Deliver => "deliver",
            Series::Last => "last",
            Series::Publish => "publish",
            Series::Connect => "connect",
            Series::Join => "join",
            Series::Reconnect => "reconnect",
            Series::Slip => "slip",
            Series::Request => "request",
            Series::Ack => "ack",
            Series::Wait => "wait",
        };
        let latency = self.series.get(name).filter(|latency| latency.count() > 0)?;
        Some(match quantile {
            Quantile::P50 => latency.quantile_ms(0.5),
            Quantile::P90 => latency.quantile_ms(0.9),
            Quantile::P95 => latency.quantile_ms(0.95),
            Quantile::P99 => latency.quantile_ms(0.99),
            Quantile::P999 => latency.quantile_ms(0.999),
            Quantile::Max => latency.max_ms(),
        })
    }

    fn check(&self, expectation: &Expectation) -> Check {
        let value = self.value(expectation.metric);
        let about_time = matches!(
            expectation.metric,
            Metric::Latency(..) | Metric::Count(Counter::Rate | Counter::CpuPerMillion | Counter::RssPerConnection)
        );
        Check { expectation: expectation.to_string(), value, passed: expectation.is_met(value), about_time }
    }
}

fn per_second(number: u64, window_ns: u64) -> f64 {
    if window_ns == 0 { 0.0 } else { number as f64 * 1e9 / window_ns as f64 }
}

fn generator(pace: Pace, published: &[&PublishResult], slip: Summary, slip_max_ms: f64) -> Generator {
    let cores: Vec<f64> = published.iter().map(|one| per_second(one.cpu_ns, one.window_ns) / 1e9).collect();
    let mut invalid = Vec::new();
    // Send delays matter only in an open loop, because a closed loop has no send schedule.
    if matches!(pace, Pace::Open { .. }) && slip.p99_ms > slip_max_ms {
        invalid
            .push(format!("the generator published late: slip p99 {:.1} ms, more than {slip_max_ms} ms", slip.p99_ms));
    }
    for (worker, cores) in cores.iter().enumerate().filter(|(_, cores)| **cores > CORE_MAX) {
        invalid.push(format!(
            "worker {worker} used {:.0} % of a core, more than {:.0} %",
            cores * 100.0,
            CORE_MAX * 100.0
        ));
    }
    Generator { slip, cores, invalid }
}

fn server(
    usage: (Option<Usage>, Option<Usage>, Option<Usage>),
    seconds: f64,
    delivered: u64,
    connections: f64,
) -> Option<ServerFigures> {
    let (Some(idle), Some(before), Some(after)) = usage else { return None };
    let cpu_seconds = after.cpu_seconds - before.cpu_seconds;
    Some(ServerFigures {
        cpu_seconds,
        cores: cpu_seconds / seconds.max(1e-9),
        cpu_seconds_per_million: cpu_seconds * 1e6 / (delivered.max(1)) as f64,
        rss_bytes: after.rss_bytes,
        rss_peak_bytes: after.rss_peak_bytes,
        rss_bytes_per_connection: before.rss_bytes.saturating_sub(idle.rss_bytes) as f64 / connections.max(1.0),
        threads: after.threads,
    })
}

#[cfg(test)]
mod tests;
