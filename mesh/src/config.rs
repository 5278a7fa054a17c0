//! The settings that a node needs to join a mesh, including its timers.
//!
//! Tests may shorten the default durations. All nodes of a cluster must use the same `probe_period` and `probe_rtt`.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use crate::{ClusterKeys, NodeId, Timers};

/// The maximum length of a node name in bytes; longer names are truncated. Every gossip packet carries a name.
pub(crate) const MAX_NAME: usize = 63;

/// Everything [`crate::bind`] needs.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's ordinal.
    pub node: NodeId,
    /// This node's human-readable name; at most 63 bytes are sent to peers.
    pub name: String,
    /// Identifies this incarnation. It must exceed that of every earlier start of the same ordinal (a persisted
    /// counter, or the start time in milliseconds).
    pub generation: u64,
    /// The secret all nodes share; certificates are derived from it.
    pub keys: ClusterKeys,
    /// UDP address to bind; port 0 takes a free one.
    pub listen: SocketAddr,
    /// The address that peers should use. If `None`, the listen address is used or, if that is unspecified, the address
    /// that peers observe.
    pub advertise: Option<SocketAddr>,
    /// `HOST:PORT` of the nodes to contact first. Host names are resolved periodically.
    pub seeds: Vec<String>,
    /// The node's failure zone; empty for none, and only 63 bytes count. While all members have a zone, each slot is
    /// spread over as many zones as possible.
    pub zone: String,
    /// Whether to remove a member from the membership view a few seconds after it has left, or after it is down and the
    /// seeds no longer resolve to its address. This suits clusters whose nodes get a new node number (ordinal) at each
    /// start.
    pub forgets_unlisted: bool,
    /// Whether to refuse a new link to a node that has the same key but belongs to another deployment. A peer counts as
    /// another deployment if all of these hold:
    ///
    /// - Both nodes have this setting, and they share no seed.
    /// - Each node's seeds list its own address.
    /// - The seeds of at least one node omit the other's address.
    ///
    /// The setting has no effect with more than 200 seeds.
    pub refuses_other_services: bool,
    /// Timer settings.
    pub timings: Timings,
    /// The source of timers. `None` selects those of the Tokio runtime that runs the mesh.
    pub timers: Option<Arc<dyn Timers>>,
}

impl Config {
    /// A configuration with default timings, no seeds and no advertised address.
    pub fn new(
        node: NodeId,
        name: impl Into<String>,
        generation: u64,
        keys: impl Into<ClusterKeys>,
        listen: SocketAddr,
    ) -> Config {
        Config {
            node,
            name: name.into(),
            generation,
            keys: keys.into(),
            listen,
            advertise: None,
            seeds: Vec::new(),
            zone: String::new(),
            forgets_unlisted: false,
            refuses_other_services: false,
            timings: Timings::default(),
            timers: None,
        }
    }
}

/// The timer settings of the mesh.
#[derive(Clone, Debug)]
pub struct Timings {
    /// One SWIM probe per period.
    pub probe_period: Duration,
    /// How long to wait for a direct probe reply before probing indirectly through other members.
    pub probe_rtt: Duration,
    /// How long a member is suspect before it is declared down; multiplied by `max(1, log10 N)` for N members.
    pub suspicion: Duration,
    /// Gossip period.
    pub gossip: Duration,
    /// The interval between full roster exchanges with a random member, ± 25 %.
    pub push_pull: Duration,
    /// How long the membership must stay unchanged before a new view of the cluster is published.
    pub settle: Duration,
    /// If local timers fire later than this, failure detection is paused.
    pub lag_limit: Duration,
    /// How long failure detection stays paused after late timers.
    pub lag_pause: Duration,
    /// The timeout for connecting, and separately for the hello exchange.
    pub dial_timeout: Duration,
    /// First redial delay; doubles, with full jitter.
    pub backoff_min: Duration,
    /// Largest redial delay.
    pub backoff_max: Duration,
    /// How long the node with the higher ordinal waits for its peer to dial before it dials the peer itself.
    pub higher_dials_after: Duration,
    /// The keep-alive interval of the dialling side.
    pub keep_alive: Duration,
    /// A link that receives nothing for this long is closed.
    pub idle: Duration,
    /// The interval between attempts to reach the seeds while the node has no peer.
    pub seed_retry: Duration,
    /// The interval between attempts to reach the seeds once the node has a peer. These attempts merge clusters that
    /// formed separately.
    pub seed_refresh: Duration,
    /// The delay between announcing that the node leaves and closing its links.
    pub leave: Duration,
}

impl Default for Timings {
    fn default() -> Timings {
        Timings {
            probe_period: Duration::from_millis(500),
            probe_rtt: Duration::from_millis(150),
            suspicion: Duration::from_millis(1500),
            gossip: Duration::from_millis(100),
            push_pull: Duration::from_secs(5),
            settle: Duration::from_millis(300),
            lag_limit: Duration::from_millis(250),
            lag_pause: Duration::from_secs(2),
            dial_timeout: Duration::from_secs(1),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(5),
            higher_dials_after: Duration::from_secs(3),
            keep_alive: Duration::from_secs(1),
            idle: Duration::from_secs(5),
            seed_retry: Duration::from_secs(5),
            seed_refresh: Duration::from_secs(60),
            leave: Duration::from_millis(300),
        }
    }
}
