//! Passes a worker's `TIMINGS` to the metrics, and the faults in it to the trace.

use super::batches::Batches;
use crate::{
    logging::log_limit::warn_limited,
    runtime::clock,
    state::NodeState,
    trace::{Kind, Note},
    worker::{batch::Input, link::Link, timings::Timings},
};

pub(super) fn record(node: &NodeState, link: &Link, timings: Timings, batches: &mut Batches<'_>) {
    link.add_blocked_ms(timings.add_to(&node.metrics));
    if let Some(time) = timings.busy_time() {
        link.busy().add(time, clock::now());
        if !link.is_job() {
            node.metrics.recent.utilization.record(time.percent(), time.elapsed_ms.into(), clock::wall_ms());
        }
    }
    if let Some(keys) = timings.keys() {
        let forgotten = keys.forgotten.saturating_sub(link.keys().map_or(keys.forgotten, |known| known.forgotten));
        link.set_keys(keys);
        if forgotten > 0 && !link.is_foreign() {
            node.metrics.worker_keys_forgotten.inc_by(forgotten);
            warn_limited!(
                worker = link.hello().name,
                "a worker has forgotten its oldest idle keys of workers.route_by"
            );
        }
    }
    if timings.is_probe_reply() {
        link.wait().end_probe(clock::now());
    }
    // Take the event names from the metrics table, because those are safe to use as label values.
    let rows: Vec<_> = timings.running_times().map(|(name, time)| (node.metrics.events.find(name), time)).collect();
    link.wait().note_handlers(rows.iter().map(|(row, time)| (row.name(), *time)), clock::now());
    for (name, counts) in timings.calls().filter(|_| !link.is_foreign()) {
        link.calls().add(node.metrics.events.find(name).name(), counts);
    }
    for name in timings.unhandled().filter(|name| !name.is_empty()) {
        node.trace.add(Note::general(Kind::Unhandled, &format!("the event {name:?} has no handler")));
    }
    let Some(exception) = timings.into_exception() else { return };
    if let Some(conn) = exception.conn() {
        return batches.push(conn.shard(), Input::Exception(conn, exception));
    }
    // The end of the link records a fatal one.
    if !exception.is_fatal() && !exception.is_copy() {
        node.trace.add(Note::general(Kind::Exception, &exception.to_string()));
    }
    link.exceptions().add(*exception, clock::now());
}
