//! Counts, bytes and times by event name.
//!
//! Clients can invent names, so a name is listed only on evidence that it is real. `names` has those rules, and
//! `client_names` remembers which names came from clients. All other events count under [`OTHER`].
//!
//! Invariants: the number of series is bounded; counting an event of a known name takes no lock and allocates nothing.

mod client_names;
mod names;
mod row;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};

pub(crate) use self::{
    names::{EventNames, Lookup},
    row::{Row, Totals},
};
use super::{Direction, Label as _};

/// The label value of the events whose names are not listed.
pub(crate) const OTHER: &str = "(other)";

/// Exports the listed names. Each series of a name begins with its first value, but those of [`OTHER`] always exist.
#[derive(Debug)]
pub(super) struct Exporter(pub(super) Arc<EventNames>);

impl Collector for Exporter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let rows = self.0.listed();
        let flows = || {
            let all = rows.iter().flat_map(|row| Direction::ALL.iter().map(move |direction| (row, *direction)));
            let used = all.filter(|(row, direction)| row.name() == OTHER || row.flow(*direction).count() > 0);
            used.map(|(row, way)| (row.name(), [("event", row.name()), ("direction", way.as_str())], row.flow(way)))
        };
        let help = "Events by name; a sent event counts once per recipient";
        let mut family = encoder.encode_descriptor("starling_events", help, None, MetricType::Counter)?;
        for (_, labels, flow) in flows() {
            ConstCounter::new(flow.count()).encode(family.encode_family(&labels)?)?;
        }
        let help = "Bytes of events by name, before compression";
        let mut family = encoder.encode_descriptor("starling_event_bytes", help, None, MetricType::Counter)?;
        for (_, labels, flow) in flows() {
            ConstCounter::new(flow.bytes()).encode(family.encode_family(&labels)?)?;
        }
        let help = "Time from an event to its ack, as this node sees both";
        let mut family = encoder.encode_descriptor("starling_event_ack_seconds", help, None, MetricType::Histogram)?;
        for (_, labels, flow) in flows().filter(|(name, _, flow)| *name == OTHER || flow.acks().read().count() > 0) {
            flow.acks().encode(family.encode_family(&labels)?)?;
        }
        let (name, help) = ("starling_event_handler_seconds", "Running time of the workers' handlers, by event name");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for row in rows.iter().filter(|row| row.name() == OTHER || row.handler().read().count() > 0) {
            row.handler().encode(family.encode_family(&[("event", row.name())])?)?;
        }
        encode_faults(&rows, &mut encoder)
    }
}

fn encode_faults(rows: &[Arc<Row>], encoder: &mut DescriptorEncoder<'_>) -> std::fmt::Result {
    let help = "Events without a handler, with an uncaught exception, or without their ack after 10 s";
    let mut family = encoder.encode_descriptor("starling_event_faults", help, None, MetricType::Counter)?;
    for row in rows {
        let totals = row.read();
        let faults = [
            ("no_handler", totals.unhandled),
            ("exception", totals.exceptions),
            ("no_ack", totals.received.overdue_acks),
            ("no_client_ack", totals.sent.overdue_acks),
        ];
        for (kind, count) in faults.into_iter().filter(|(_, count)| *count > 0 || row.name() == OTHER) {
            ConstCounter::new(count).encode(family.encode_family(&[("event", row.name()), ("kind", kind)])?)?;
        }
    }
    Ok(())
}
