//! Earlier values of a few metrics, so that the console and `top` can show the recent past without a Prometheus.
//!
//! `samples` has this node's traffic in the last hour, `peers` the other nodes' traffic, `utilization` the workers'
//! event loop utilization, and `minute` the last minute's counters by event name.

mod minute;
mod peers;
mod samples;
mod traffic;
mod utilization;

pub(crate) use self::{
    minute::{ByName, LastMinute, add_by_name},
    peers::{PeerTraffic, Run},
    samples::{Sample, Samples},
    traffic::{Steps, Traffic},
    utilization::Utilization,
};

pub(crate) const SAMPLE_SECONDS: u64 = 2;
pub(crate) const KEPT_SECONDS: u64 = 3_600;

#[derive(Debug, Default)]
pub(crate) struct Recent {
    pub(crate) samples: Samples,
    pub(crate) peers: PeerTraffic,
    pub(crate) utilization: Utilization,
    pub(crate) minute: LastMinute,
}
