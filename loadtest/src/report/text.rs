//! The text report and progress lines: parameters first, the verdict last.

use std::fmt::Write as _;

use super::causes::{causes, warnings};
use super::figures::{CPU, MEMORY, RATE};
use crate::monitor::machine::machine;
use crate::results::outcome::{Found, Run, Verdict};
use crate::results::step::Step;
use crate::results::timeline::Second;
use crate::scenario::plan::Pace;
use crate::settings::Settings;
use crate::util::format::{count, milliseconds};
use crate::util::stats::Summary;
use crate::worker::messages::SlowReaders;

/// The baseline that the `baseline` preset compares against: 2,500 to 3,500 connections per Socket.IO process.
const BASELINE_CONNECTIONS: (u32, u32) = (2500, 3500);
/// What the baseline is, for the report of that preset.
const BASELINE_NOTE: &str = "The baseline, 2,500 to 3,500 connections, is the limit that was reported for one Socket.IO \
    process on Node.js in 2013.\nIt is a fixed reference, not a result of this run. To measure a current Socket.IO \
    server, run this preset against it\nwith --dialect emit:JOIN,PUBLISH.";

/// Starling's counter of connections closed for reading too slowly.
const SLOW_CLOSED: &str = "starling_slow_consumers_closed_total";

/// The first line of output: the parameters and the machine.
pub(crate) fn heading(settings: &Settings) -> String {
    let Settings { preset, rooms, publishers, payload, plan, transport, dialect, history, procs, .. } = settings;
    let pace = match settings.pace {
        Pace::Open { per_second } => format!("{per_second} msg/s open loop"),
        Pace::Closed { outstanding } => {
            format!("{outstanding} outstanding per publisher until acked and delivered to every member of its process")
        }
    };
    let targets: Vec<_> = settings.targets.iter().map(ToString::to_string).collect();
    let machine = machine();
    let build = if cfg!(debug_assertions) { " (debug build: results are not representative)" } else { "" };
    let zipf = if settings.zipf > 0.0 { format!(" (zipf {})", settings.zipf) } else { String::new() };
    let load = match &settings.journey {
        Some(journey) => format!("journey in groups of {}  plan {plan}  transport {transport}", journey.group),
        None => format!(
            "rooms {rooms}{zipf}  publishers {publishers}  {pace}  payload {payload} B  plan {plan}  \
             transport {transport}  dialect {dialect}  history {history}"
        ),
    };
    format!(
        "loadtest {}{build} {preset}  targets {}  {load}{}  procs {procs}  |  {} cores, {} GiB, Linux {}",
        env!("CARGO_PKG_VERSION"),
        targets.join(","),
        behavior(settings),
        machine.cores,
        machine.memory_bytes >> 30,
        machine.kernel,
    )
}

/// The optional client behavior settings, for the heading.
fn behavior(settings: &Settings) -> String {
    let slow = settings.slow.map(|slow| format!("  slow {slow}"));
    let churn = settings.churn_s.map(|stay| format!("  each stays {stay} s on average"));
    let storm = settings.storm.map(|storm| format!("  storm {storm}"));
    let presence = settings.presence.then(|| "  presence".to_owned());
    let msgpack = settings.msgpack.then(|| "  msgpack".to_owned());
    let tls = settings.tls.then(|| "  TLS".to_owned());
    let path = settings.path.as_ref().map(|path| format!("  path {path}"));
    let compression = (!settings.compression.is_off()).then(|| format!("  compression {}", settings.compression));
    let content = (!settings.content.is_padding() && settings.journey.is_none()).then(|| "  JSON payloads".to_owned());
    let join = settings.publishers_join.then(|| "  publishers join".to_owned());
    [tls, path, compression, content, join, msgpack, presence, slow, churn, storm].into_iter().flatten().collect()
}

/// The progress line for one second.
pub(crate) fn second_line(second: &Second) -> String {
    let shown = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), milliseconds);
    let [p50, p99, max] = [second.p50_ms, second.p99_ms, second.max_ms].map(shown);
    let latency = if second.p50_ms.is_some() { format!("  p50 {p50}  p99 {p99}  max {max} ms") } else { String::new() };
    format!(
        "{:>5.0}s  members {}  published {}/s  delivered {}/s{latency}  duplicated {}  reordered {}  disconnects {}",
        second.at_s,
        count(f64::from(second.members)),
        count(second.published),
        count(second.delivered),
        second.duplicated,
        second.reordered,
        second.disconnects,
    )
}

/// The summary line for a finished measurement.
pub(crate) fn step_line(settings: &Settings, step: &Step) -> String {
    let multiple = match settings.preset.as_str() {
        "baseline" => {
            let (against_most, against_least) = multiple_of_baseline(step.members);
            format!(
                " = {against_most:.1}-{against_least:.1}x the baseline of 2,500-3,500 connections per Socket.IO \
                 process"
            )
        }
        _ => String::new(),
    };
    let server = step.server.map_or_else(String::new, |server| {
        let memory = count(server.rss_bytes_per_connection);
        format!("  {} CPU-s/M  {:.2} cores  {memory} B/connection", cpu_per_million(step), server.cores)
    });
    let deliver = step.latency.deliver;
    let [p50, p99, max] = [deliver.p50_ms, deliver.p99_ms, deliver.max_ms].map(milliseconds);
    let latency = if deliver.count > 0 { format!("  p50 {p50} p99 {p99} max {max} ms") } else { String::new() };
    format!(
        "{:<6} {} members{multiple}  {}  {}/s delivered{latency}  lost {} duplicated {} reordered {}{server}",
        if step.passes() { "ok" } else { "FAILED" },
        count(f64::from(step.members)),
        pace(step.pace),
        (RATE.show)(step.deliveries_per_second),
        step.lost,
        step.duplicated,
        step.reordered,
    )
}

/// The servers' CPU seconds per million deliveries, or a dash without deliveries.
fn cpu_per_million(step: &Step) -> String {
    let server = step.server.filter(|_| step.delivered > 0);
    server.map_or_else(|| "-".to_owned(), |server| (CPU.show)(server.cpu_seconds_per_million))
}

fn pace(pace: Pace) -> String {
    match pace {
        Pace::Open { per_second } => format!("{} msg/s", (per_second * 10.0).round() / 10.0),
        Pace::Closed { outstanding } => format!("{outstanding} outstanding"),
    }
}

/// `members` as a multiple of the upper and of the lower end of [`BASELINE_CONNECTIONS`].
fn multiple_of_baseline(members: u32) -> (f64, f64) {
    (f64::from(members) / f64::from(BASELINE_CONNECTIONS.1), f64::from(members) / f64::from(BASELINE_CONNECTIONS.0))
}

/// The full text report.
pub(crate) fn report(settings: &Settings, run: &Run, found: Option<&Found>, verdict: Verdict) -> String {
    let mut out = String::new();
    for step in &run.steps {
        // Writing to a string cannot fail.
        let _ = write_step(&mut out, settings, step);
    }
    if run.steps.len() > 1 {
        let _ = writeln!(out);
        run.steps.iter().for_each(|step| {
            let _ = writeln!(out, "{}", step_line(settings, step));
        });
    }
    // Use the server's counter: a slow reader notices the close only after reading megabytes of buffered data.
    if let Some(closed) = run.metrics.get(SLOW_CLOSED).filter(|closed| **closed > 0.0) {
        let _ = writeln!(out, "the servers closed {} connections that read too slowly", count(*closed));
    }
    if settings.preset == "baseline" {
        let _ = writeln!(out, "\n{BASELINE_NOTE}\n");
    }
    let _ = writeln!(out, "{}", conclusion(run, found, verdict));
    out
}

fn write_step(out: &mut String, settings: &Settings, step: &Step) -> std::fmt::Result {
    writeln!(out, "\n{} members, {:.1} s", count(f64::from(step.members)), step.seconds)?;
    writeln!(
        out,
        "  messages    sent {}  accepted {}  refused {}  unanswered {}{}",
        count(step.sent as f64),
        count(step.accepted as f64),
        step.refused,
        step.unanswered,
        if step.refusals.is_empty() { String::new() } else { format!("  {:?}", step.refusals) },
    )?;
    writeln!(
        out,
        "  deliveries  {}  ({}/s)  lost {}  duplicated {}  reordered {}  foreign {}  disconnects {}",
        count(step.delivered as f64),
        (RATE.show)(step.deliveries_per_second),
        step.lost,
        step.duplicated,
        step.reordered,
        step.foreign,
        step.disconnects,
    )?;
    super::losses::write_text(out, step)?;
    if step.gaps > 0 {
        let (notices, announced, silent) = (step.gaps, step.lost_announced, step.lost_silently());
        writeln!(
            out,
            "  gaps        {notices} notices announced {announced} lost deliveries; {silent} were lost silently"
        )?;
    }
    let order = match step.orders {
        0 => "not compared, because no member kept its session".to_owned(),
        1 => "one identical order at every member".to_owned(),
        different => format!("{different} DIFFERENT ORDERS in one room"),
    };
    writeln!(out, "  order       {order}  offsets back {}  epochs changed {}", step.offsets_back, step.epochs_changed)?;
    write_latencies(out, settings, step)?;
    step.journey.iter().try_for_each(|journey| super::journey::write_text(out, journey))?;
    write_churn(out, step)?;
    write_connections(out, step)?;
    let history = step.history.map_or_else(String::new, |(fewest, most)| format!("  history items {fewest}-{most}"));
    if step.retries + step.joins_resent > 0 || step.history.is_some() {
        let failures = &step.connect_failures;
        let reasons = if failures.is_empty() { String::new() } else { format!(" {failures:?}") };
        writeln!(out, "  arrival     retries {}{reasons}  joins resent {}{history}", step.retries, step.joins_resent)?;
    }
    if let Some(server) = step.server {
        writeln!(
            out,
            "  server      {:.2} CPU s = {:.2} cores  {} CPU s per million deliveries  RSS {}  \
             {} B per connection  {} threads",
            server.cpu_seconds,
            server.cores,
            cpu_per_million(step),
            (MEMORY.show)(server.rss_bytes as f64),
            count(server.rss_bytes_per_connection),
            server.threads,
        )?;
    }
    let cores: Vec<_> = step.generator.cores.iter().map(|cores| format!("{cores:.2}")).collect();
    write!(out, "  generator   {} cores  slip p99 {} ms", cores.join(" + "), milliseconds(step.generator.slip.p99_ms))?;
    writeln!(out, "{}", if step.stalls > 0 { format!("  stalls {}", step.stalls) } else { String::new() })?;
    write_checks(out, step)?;
    warnings(settings, step).iter().try_for_each(|warning| writeln!(out, "  warning     {warning}"))?;
    causes(settings, step).iter().try_for_each(|cause| writeln!(out, "  cause       {cause}"))
}

fn write_latencies(out: &mut String, settings: &Settings, step: &Step) -> std::fmt::Result {
    write_latency(out, "deliver", &step.latency.deliver)?;
    if settings.targets.len() > 1 {
        write_latency(out, "local", &step.latency.local)?;
        write_latency(out, "cross-node", &step.latency.remote)?;
    }
    write_latency(out, "last member", &step.latency.last)?;
    write_latency(out, "publish", &step.latency.publish)?;
    write_latency(out, "connect", &step.latency.connect)?;
    write_latency(out, "join", &step.latency.join)?;
    write_latency(out, "reconnect", &step.latency.reconnect)
}

/// Writes the speed of the ramp, the traffic of the members and the reasons for disconnects, where they apply.
fn write_connections(out: &mut String, step: &Step) -> std::fmt::Result {
    if let Some(ramp) = step.ramp {
        let cost = ramp.server_cpu_seconds_per_thousand.map(|cpu| format!("  {cpu:.2} server CPU s per thousand"));
        let (connections, rate) = (count(ramp.connections as f64), count(ramp.connections_per_second));
        writeln!(out, "  ramp        {connections} connections  ({rate}/s){}", cost.unwrap_or_default())?;
    }
    if let Some(bytes) = step.bytes_per_delivery {
        writeln!(out, "  traffic     {} B per delivery", count(bytes))?;
    }
    if step.publishers_joined {
        writeln!(out, "  publishers  joined their rooms; what they receive is not counted")?;
    }
    step.disconnect_reasons.iter().try_for_each(|(reason, times)| writeln!(out, "  disconnect  {reason} ({times}×)"))
}

/// Writes the lines for churn, reconnects, slow readers and presence, where they apply.
fn write_churn(out: &mut String, step: &Step) -> std::fmt::Result {
    if step.left + step.struck + step.returned + u64::from(step.away) > 0 {
        writeln!(
            out,
            "  churn       left {}  dropped by the storm {}  reconnected {} ({} recovered)  still disconnected {}",
            step.left, step.struck, step.returned, step.recovered, step.away
        )?;
    }
    if step.slow.members > 0 {
        let SlowReaders { members, delivered, cut } = step.slow;
        writeln!(out, "  slow        {members} readers  {delivered} messages read  disconnected {cut}")?;
    }
    match step.notices {
        0 => Ok(()),
        notices => writeln!(out, "  presence    {} notifications", count(notices as f64)),
    }
}

fn write_checks(out: &mut String, step: &Step) -> std::fmt::Result {
    write!(out, "  expected   ")?;
    for check in &step.checks {
        let value = check.value.map_or_else(|| "not measured".to_owned(), |value| format!("{value:.3}"));
        let value = if check.passed { String::new() } else { format!(" ({value})") };
        write!(out, " {} {}{value} ", check.expectation, if check.passed { "ok" } else { "FAILED" })?;
    }
    writeln!(out)
}

fn write_latency(out: &mut String, name: &str, summary: &Summary) -> std::fmt::Result {
    if summary.count == 0 {
        return Ok(());
    }
    let [p50, p90, p99, p999, max] =
        [summary.p50_ms, summary.p90_ms, summary.p99_ms, summary.p999_ms, summary.max_ms].map(milliseconds);
    writeln!(out, "  {name:<11} p50 {p50}  p90 {p90}  p99 {p99}  p99.9 {p999}  max {max} ms")
}

/// The verdict in a sentence.
pub(crate) fn conclusion(run: &Run, found: Option<&Found>, verdict: Verdict) -> String {
    if let Some(found) = found {
        return found.to_string();
    }
    let failed = run.steps.iter().flat_map(|step| {
        let failed = step.checks.iter().filter(|check| !check.passed);
        failed.map(|check| format!("{} failed at {} members", check.expectation, count(f64::from(step.members))))
    });
    let late = || run.steps.iter().filter(|step| !step.generator.invalid.is_empty());
    match verdict {
        Verdict::Pass => {
            let most = run.steps.iter().map(|step| step.members).max().unwrap_or(0);
            format!("PASS: all expectations met, up to {} members", count(f64::from(most)))
        }
        Verdict::Fail => format!("FAIL: {}", failed.collect::<Vec<_>>().join("; ")),
        Verdict::Invalid => {
            let reasons = late().next().map(|step| step.generator.invalid.join("; ")).unwrap_or_default();
            let others = match late().count() - 1 {
                0 => String::new(),
                others => format!(" (and {others} more of {} measurements)", run.steps.len()),
            };
            format!("INVALID: {reasons}{others}; the results are a lower bound of the server's performance")
        }
        Verdict::Interrupted => format!("INTERRUPTED after {} measurements", run.steps.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_preset_step_is_five_to_seven_times_the_baseline() {
        let (against_most, against_least) = multiple_of_baseline(17_500);
        assert!((against_most - 5.0).abs() < 1e-9 && (against_least - 7.0).abs() < 1e-9);
    }
}
