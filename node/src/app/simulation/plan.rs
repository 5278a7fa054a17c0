//! The features and the faults of one run, as its scenario and its seed determine them.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

/// Virtual milliseconds: a duration, or the time since the start of a run.
pub(super) type Ms = u64;

pub(super) const NODES: usize = 3;
pub(super) const CLIENTS: usize = 6;
/// The number of keys of `route_by`.
pub(super) const DOCUMENTS: usize = 3;
/// When the nodes have started, so that the clients and the traffic can.
pub(super) const START: Ms = 300;
/// A stall that is too short to be reported.
const BRIEF_STALL: Ms = 700;

pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0
    }

    pub(super) fn fork(&mut self) -> Rng {
        Rng(!self.next())
    }

    pub(super) fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.next() % (range.end - range.start)
    }

    pub(super) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.within(0..length as u64)).unwrap()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    Deploys,
    Resets,
    Pauses,
    Crashes,
    Partitions,
    Mixed,
    Overflows,
    Drains,
    Machines,
    Streams,
    Chains,
    Games,
    Splits,
}

impl Scenario {
    pub(super) const ALL: [Scenario; 13] = [
        Scenario::Deploys,
        Scenario::Resets,
        Scenario::Pauses,
        Scenario::Crashes,
        Scenario::Partitions,
        Scenario::Overflows,
        Scenario::Drains,
        Scenario::Machines,
        Scenario::Mixed,
        Scenario::Streams,
        Scenario::Chains,
        Scenario::Games,
        Scenario::Splits,
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// One incident, and how long it lasts. Node 0 serves the backends, and has no fault of its own.
    fn incident(self, layout: Layout, rng: &mut Rng) -> (Incident, Ms) {
        let (node, worker) = (1 + rng.index(NODES - 1), rng.index(layout.workers()));
        match (self, rng.index(3)) {
            (Scenario::Deploys, _) => (Incident::Deploy { worker }, 500),
            (Scenario::Resets, 0) => (Incident::Reset { worker, node: None }, rng.within(0..1_200)),
            (Scenario::Resets, 1) => (Incident::Reset { worker, node: Some(node) }, rng.within(0..200)),
            (Scenario::Resets, _) => (Incident::Reset { worker, node: Some(node) }, rng.within(0..4_500)),
            (Scenario::Pauses, 0) => (Incident::PauseWorker { worker }, rng.within(200..8_000)),
            (Scenario::Pauses, kind) => {
                (Incident::PauseNode { node, keeps_links: kind == 1 }, rng.within(1_000..6_000))
            }
            (Scenario::Crashes, 0) => (Incident::CrashNode { node }, rng.within(2_500..4_000)),
            (Scenario::Crashes, _) => (Incident::CrashWorker { worker }, 0),
            (Scenario::Partitions, _) => (Incident::Partition { node, worker }, rng.within(2_500..5_000)),
            (Scenario::Overflows, _) => (Incident::Overflow { node }, rng.within(100..1_500)),
            (Scenario::Drains, _) => (Incident::Drain { node }, 2_000),
            (Scenario::Machines, 0) => (Incident::PowerLoss { node }, rng.within(2_500..4_000)),
            (Scenario::Machines, 1) => (Incident::Unplug { node }, rng.within(2_500..4_000)),
            (Scenario::Machines, _) if rng.index(2) == 0 => (Incident::Freeze { node }, rng.within(500..4_000)),
            (Scenario::Machines, _) => (Incident::Stall { node }, rng.within(200..1_500)),
            (Scenario::Streams, 0) => (Incident::BlockUdp { node }, rng.within(500..6_000)),
            (Scenario::Streams, 1) if rng.index(2) == 0 => (Incident::BreakStreams { node }, 0),
            (Scenario::Streams, 1) => (Incident::StallStreams { node }, BRIEF_STALL),
            (Scenario::Streams, _) => (Incident::StallStreams { node }, rng.within(1_000..8_000)),
            (Scenario::Chains, 0) => (Incident::Freeze { node }, rng.within(300..800)),
            (Scenario::Chains, 1) => (Incident::Stall { node }, rng.within(300..800)),
            (Scenario::Chains, _) => (Incident::DelayPath { from: rng.index(2) * (NODES - node), to: node }, 150),
            (Scenario::Games, 0) => (Incident::Rush, 1_000),
            (Scenario::Games, 1) => Scenario::Crashes.incident(layout, rng),
            (Scenario::Games, _) => [Scenario::Deploys, Scenario::Drains][rng.index(2)].incident(layout, rng),
            (Scenario::Splits, _) => {
                let all = [Scenario::Resets, Scenario::Pauses, Scenario::Partitions, Scenario::Machines];
                all[rng.index(all.len())].incident(layout, rng)
            }
            // The later scenarios need features of their own.
            (Scenario::Mixed, _) => Scenario::ALL[rng.index(Scenario::Streams as usize)].incident(layout, rng),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Incident {
    /// A new worker starts, and the old one stops gracefully.
    Deploy {
        worker: usize,
    },
    /// A new worker starts, and the old one keeps its clients and its keys.
    Linger {
        worker: usize,
    },
    /// The lingering workers stop gracefully.
    EndLingering,
    /// The clients join a new game at the same moment.
    Rush,
    /// A client loses its connection, with the response that is in flight.
    Drop {
        client: usize,
    },
    /// A client disconnects for good.
    Leave {
        client: usize,
    },
    /// A worker's link to one node, or to each, breaks with a part of what is in flight.
    Reset {
        worker: usize,
        node: Option<usize>,
    },
    PauseWorker {
        worker: usize,
    },
    PauseNode {
        node: usize,
        /// Its links stay open although its peers declare it down.
        keeps_links: bool,
    },
    CrashWorker {
        worker: usize,
    },
    /// A node restarts without its store.
    CrashNode {
        node: usize,
    },
    /// The lanes from node 0 to another are full, and refuse frames.
    Overflow {
        node: usize,
    },
    /// A node reaches neither its peers nor one of the workers.
    Partition {
        node: usize,
        worker: usize,
    },
    /// A node closes its connections, hands over its slots, and restarts.
    Drain {
        node: usize,
    },
    /// A machine's node and worker end without closing the worker's links, and restart.
    PowerLoss {
        node: usize,
    },
    /// A machine loses its links to the others, for longer than the workers can keep their operations.
    Unplug {
        node: usize,
    },
    /// A machine's traffic with the others waits, as it does while packets are dropped.
    Stall {
        node: usize,
    },
    /// A machine's node and worker pause.
    Freeze {
        node: usize,
    },
    /// A node loses the mesh, while TCP still passes.
    BlockUdp {
        node: usize,
    },
    /// The streams from and to a node deliver nothing, while the rest of the mesh works.
    StallStreams {
        node: usize,
    },
    /// Delays the packets from node `from` to node `to`, as when a lost packet has to be retransmitted.
    DelayPath {
        from: usize,
        to: usize,
    },
    /// The streams from and to a node break with a part of what is in flight.
    BreakStreams {
        node: usize,
    },
}

impl Incident {
    /// The node that it separates from the others.
    pub(super) fn node(self) -> Option<usize> {
        match self {
            Incident::PauseNode { node, .. }
            | Incident::CrashNode { node }
            | Incident::Partition { node, .. }
            | Incident::Drain { node }
            | Incident::PowerLoss { node }
            | Incident::Unplug { node }
            | Incident::Stall { node }
            | Incident::BlockUdp { node }
            | Incident::Freeze { node } => Some(node),
            Incident::Deploy { .. }
            | Incident::Linger { .. }
            | Incident::EndLingering
            | Incident::Rush
            | Incident::Drop { .. }
            | Incident::Leave { .. }
            | Incident::Reset { .. }
            | Incident::PauseWorker { .. }
            | Incident::CrashWorker { .. }
            | Incident::StallStreams { .. }
            | Incident::DelayPath { .. }
            | Incident::BreakStreams { .. }
            | Incident::Overflow { .. } => None,
        }
    }
}

/// Where the workers run. A fault of a machine hits the node and the worker with its number, if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// No node supervises a worker.
    Separate,
    /// Each node has a worker, which serves those of other nodes only with `route_by`.
    Start,
}

impl Layout {
    /// The number of workers that take clients. A replacement takes the place of the one that it replaces.
    pub(super) fn workers(self) -> usize {
        if self == Layout::Separate { 2 } else { NODES }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    pub(super) recover: bool,
    pub(super) resume: bool,
    pub(super) route_by: bool,
    pub(super) history: bool,
    /// The application handles `online` and `offline`. That opens many slots, so most runs go without.
    pub(super) presence: bool,
    pub(super) shards: usize,
    pub(super) layout: Layout,
    /// Some events go to the whole namespace. The loss of one concerns every client.
    pub(super) announcements: bool,
    /// A room keeps only two messages, so that a paused node cannot fetch what it has missed.
    pub(super) short_history: bool,
    /// `workers.timeout` is shorter than a pause can be, and not the default.
    pub(super) short_timeout: bool,
    /// Each node carries the links of its worker.
    pub(super) carried: bool,
    /// A firewall blocks TCP between the machines, so a carried link has no fallback.
    pub(super) only_udp: bool,
    /// A carrier's queue for a peer overflows in a stall.
    pub(super) small_buffer: bool,
    /// Whether the run checks that no broadcast overtakes one that caused it. Such a run injects only faults that are
    /// short enough for this guarantee to hold.
    pub(super) causal: bool,
    /// The rooms that clients join are games in a worker's memory, and `workers.route_by` reads their keys in events.
    pub(super) games: bool,
}

impl Features {
    fn draw(scenario: Scenario, seed: u64, rng: &mut Rng) -> Features {
        let [recover, resume, route_by, history] = [1, 2, 4, 8].map(|bit| seed & bit != 0);
        let (presence, shards) = (rng.index(4) == 0, 1 + usize::from(rng.index(4) == 0));
        let layout = if rng.index(3) == 0 { Layout::Separate } else { Layout::Start };
        let (announcements, short_history) = (rng.index(2) == 0, scenario == Scenario::Pauses && rng.index(2) == 0);
        let short_timeout = matches!(scenario, Scenario::Pauses | Scenario::Mixed | Scenario::Splits);
        let mut links = Rng(!rng.0);
        let route_by = route_by && scenario != Scenario::Chains;
        let (layout, carried) = if matches!(scenario, Scenario::Streams | Scenario::Chains) {
            (Layout::Start, true)
        } else {
            (layout, layout == Layout::Start && links.index(4) > 0)
        };
        let (only_udp, small_buffer) =
            (carried && links.index(4) == 0, scenario == Scenario::Streams && links.index(4) == 0);
        Features {
            recover,
            resume,
            route_by,
            history,
            presence,
            shards,
            layout,
            announcements,
            short_history,
            short_timeout,
            carried,
            only_udp,
            small_buffer,
            causal: scenario == Scenario::Chains,
            games: matches!(scenario, Scenario::Games | Scenario::Splits),
        }
    }
}

pub(super) struct Plan {
    pub(super) scenario: Scenario,
    pub(super) features: Features,
    /// Each with its start and its end, the next one last.
    pub(super) incidents: Vec<(Range<Ms>, Incident)>,
    /// When the traffic ends, which is after the last incident.
    pub(super) end: Ms,
    /// The node to which an emitter sends its events.
    pub(super) emitter: Option<usize>,
    /// A node loses its store after a fault that may have left it with the only copy of some records.
    pub(super) may_lose_records: bool,
    /// No incident is a reason to reset a stream, or to replace it by a socket.
    pub(super) keeps_streams: bool,
    pub(super) rng: Rng,
}

impl Plan {
    pub(super) fn new(scenario: Scenario, seed: u64) -> Plan {
        let mut rng = Rng(seed << 8 | scenario as u64);
        let features = Features::draw(scenario, seed, &mut rng);
        let (mut incidents, mut at) = (Vec::new(), START + rng.within(600..1_000));
        if features.games {
            at = add_game_incidents(&mut incidents, at, features.layout, &mut rng);
        }
        for _ in 0..if scenario == Scenario::Mixed { 3 } else { 1 } {
            let hits_streams = scenario == Scenario::Mixed && features.carried && rng.index(3) == 0;
            let (incident, duration) =
                if hits_streams { Scenario::Streams } else { scenario }.incident(features.layout, &mut rng);
            if let (Incident::StallStreams { node }, BRIEF_STALL) = (incident, duration) {
                // The carrier still has the last output of a worker that crashes.
                incidents.push((at + 500..at + 500, Incident::CrashWorker { worker: node }));
            }
            if let Incident::PowerLoss { node } = incident
                && rng.index(2) == 0
            {
                // Another machine misses the last output of this one.
                incidents.push((at..at + 600, Incident::Stall { node: NODES - node }));
                at += 500;
            }
            incidents.push((at..at + duration, incident));
            at += rng.within(0..duration + 500);
        }
        let mut of_nodes = incidents.iter().map(|(_, incident)| incident).filter(|it| it.node().is_some()).skip(1);
        let may_lose_records =
            of_nodes.any(|incident| matches!(incident, Incident::CrashNode { .. } | Incident::PowerLoss { .. }));
        let keeps_streams = !features.small_buffer
            && incidents.iter().all(|(time, incident)| {
                matches!(incident, Incident::Deploy { .. } | Incident::CrashWorker { .. } | Incident::Overflow { .. })
                    || matches!(incident, Incident::Linger { .. } | Incident::EndLingering | Incident::Rush)
                    || (matches!(incident, Incident::StallStreams { .. })
                        && time.end - time.start == BRIEF_STALL
                        && scenario == Scenario::Streams)
            });
        let end = incidents.iter().map(|(time, _)| time.end).max().unwrap() + 700;
        let [first, second] = [(); 2].map(|()| Incident::Drop { client: rng.index(CLIENTS) });
        for incident in [first, second, Incident::Leave { client: rng.index(CLIENTS) }] {
            let at = rng.within(START + 600..end);
            incidents.push((at..at, incident));
        }
        incidents.sort_by_key(|(time, _)| std::cmp::Reverse(time.start));
        let emitter = (rng.index(2) == 0).then_some(usize::from(scenario == Scenario::Machines));
        Plan { scenario, features, incidents, end, emitter, may_lose_records, keeps_streams, rng }
    }
}

/// Adds two rushes and, in two of three runs, a worker that lingers. Returns the time for the run's fault.
fn add_game_incidents(incidents: &mut Vec<(Range<Ms>, Incident)>, from: Ms, layout: Layout, rng: &mut Rng) -> Ms {
    let fault_at = from + rng.within(1_500..3_000);
    let mut add = |at: Ms, incident| incidents.push((at..at + 500, incident));
    add(rng.within(from..fault_at), Incident::Rush);
    add(fault_at - 300 + rng.within(0..600), Incident::Rush);
    let lingering = rng.index(3);
    if lingering > 0 {
        add(from + rng.within(0..500), Incident::Linger { worker: rng.index(layout.workers()) });
    }
    if lingering > 1 {
        add(fault_at + rng.within(0..1_000), Incident::EndLingering);
    }
    fault_at
}
