//! Fault scenarios for the membership simulator, and the checks that must pass after each.
//!
//! A scenario is determined by its kind, cluster size and seed. An [`Err`] describes the failure and includes the
//! command that replays it.

use std::{fmt::Write as _, time::Duration};

use super::{Side, World, paths_across, seconds};
use crate::rng::SplitMix;

/// Two halves that started separately must converge within this time: one seed refresh with jitter, plus a dial.
const FIRST_CONTACT: Duration = Duration::from_secs(90);
/// After the last fault, all pauses and suspicions end within this time.
const CALM: Duration = Duration::from_secs(20);
/// After [`CALM`], all nodes must converge within this time. It allows for members that are down being retried only
/// every ten seconds.
const CONVERGED: Duration = Duration::from_secs(25);
/// All nodes must detect a crash within this time, even with packet loss.
const CRASH_DETECTED: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Ten minutes with this percentage of packet loss, plus duplication and reordering. No live node may be declared
    /// down, and a crash must then be detected.
    Loss(u64),
    /// Overlapping crashes, restarts, pauses, partitions and packet loss, followed by a quiet period.
    Chaos,
    /// Partitions longer than the suspicion time but shorter than the idle timeout: the halves declare each other down
    /// while their links stay open.
    Blink,
    /// One node gets almost no CPU time. No other node may be declared down.
    Starved,
    /// Two halves that start without each other and meet later.
    Islands,
}

impl Kind {
    pub(super) const ALL: [Kind; 7] =
        [Kind::Loss(10), Kind::Loss(20), Kind::Loss(30), Kind::Chaos, Kind::Blink, Kind::Starved, Kind::Islands];

    pub(super) fn name(self) -> String {
        match self {
            Kind::Loss(percent) => format!("loss-{percent}"),
            Kind::Chaos => "chaos".to_owned(),
            Kind::Blink => "blink".to_owned(),
            Kind::Starved => "starved".to_owned(),
            Kind::Islands => "islands".to_owned(),
        }
    }

    /// Runs the scenario. Returns the final world, or a description of the failure.
    pub(super) fn run(self, nodes: u16, seed: u64) -> Result<World, String> {
        let result = match self {
            Kind::Loss(percent) => loss(nodes, percent, seed),
            Kind::Chaos => chaos(nodes, seed),
            Kind::Blink => blink(nodes, seed),
            Kind::Starved => starved(nodes, seed),
            Kind::Islands => islands(nodes, seed),
        };
        let with_replay = |why| {
            format!(
                "{why}\n  replay: cargo xtask sim members --scenario {} --nodes {nodes} --first {seed} --seeds 1",
                self.name()
            )
        };
        result.and_then(check_invariants).map_err(with_replay)
    }
}

fn loss(nodes: u16, percent: u64, seed: u64) -> Result<World, String> {
    let mut world = World::new(nodes, percent, seed);
    (world.net.duplicate_percent, world.net.jitter) = (1, Duration::from_millis(5));
    converge(&mut world, seconds(30))?;
    world.pass(seconds(600));
    no_false_deaths(&world, |_| false)?;
    let dead = u16::try_from(seed % u64::from(nodes)).unwrap_or(0);
    world.kill(dead);
    converge(&mut world, CRASH_DETECTED)?;
    no_false_deaths(&world, |_| false)?;
    Ok(world)
}

fn starved(nodes: u16, seed: u64) -> Result<World, String> {
    let mut world = World::new(nodes, 0, seed);
    let mut rng = SplitMix::new(seed ^ 0x57a7);
    converge(&mut world, seconds(10))?;
    let starved = pick(&mut rng, nodes);
    for _ in 0..40 {
        // Often the node runs so briefly that its timers fire but it reads no input.
        let most = if rng.below(2) == 0 { 3 } else { 600 };
        let (stop, go) = (rng.between(ms(50), ms(3_000)), rng.between(ms(0), ms(most)));
        world.pause(starved, stop);
        world.pass(stop + go);
    }
    world.pass(seconds(10));
    no_false_deaths(&world, |node| node == starved)?;
    converge(&mut world, CONVERGED)?;
    Ok(world)
}

fn blink(nodes: u16, seed: u64) -> Result<World, String> {
    let mut world = World::new(nodes, 0, seed);
    let mut rng = SplitMix::new(seed ^ 0xb114);
    converge(&mut world, seconds(10))?;
    for _ in 0..4 {
        let side: Side = (0..nodes).filter(|node| node % 2 == 0).collect();
        world.split(&side, nodes);
        world.pass(rng.between(ms(2_500), ms(4_900)));
        world.heal();
        converge(&mut world, CONVERGED)?;
        world.pass(rng.between(ms(0), seconds(8)));
    }
    Ok(world)
}

fn islands(nodes: u16, seed: u64) -> Result<World, String> {
    let mut world = World::empty(0, seed);
    let mut rng = SplitMix::new(seed ^ 0x151a);
    // Each side of the partition contains a seed, so each forms its own cluster.
    let side: Side = (0..nodes).filter(|node| node % 2 == 0).collect();
    world.split(&side, nodes);
    for node in 0..nodes {
        world.start(node, 1);
        world.pass(rng.between(Duration::ZERO, ms(300)));
    }
    world.pass(seconds(20));
    world.heal();
    converge(&mut world, FIRST_CONTACT)?;
    Ok(world)
}

/// The state of the [`chaos`] scenario.
struct Chaos {
    world: World,
    rng: SplitMix,
    nodes: u16,
    generations: Vec<u64>,
    /// The scheduled ends of the active faults.
    ends: Vec<(std::time::Instant, End)>,
}

enum End {
    Partition(Vec<(u16, u16)>),
    Restart(u16),
    Loss,
}

fn chaos(nodes: u16, seed: u64) -> Result<World, String> {
    let mut world = World::new(nodes, 0, seed);
    (world.net.duplicate_percent, world.net.jitter) = (1, Duration::from_millis(5));
    let rng = SplitMix::new(seed ^ 0xc4a0);
    let mut chaos = Chaos { world, rng, nodes, generations: vec![1; usize::from(nodes)], ends: Vec::new() };
    chaos.pass(seconds(5));
    for _ in 0..30 {
        chaos.inject_fault();
        let quiet = chaos.rng.between(ms(100), seconds(4));
        chaos.pass(quiet);
    }
    chaos.end_all_faults();
    let mut world = chaos.world;
    world.pass(CALM);
    converge(&mut world, CONVERGED)?;
    let calm = world.deaths.len();
    world.pass(seconds(30));
    converge(&mut world, Duration::ZERO)?;
    if let Some(death) = world.deaths[calm..].iter().find(|death| death.false_positive) {
        let (ago, of, by) = (world.now - death.at, death.of, death.by);
        return Err(format!("{ago:?} before the end of the quiet period, {of} was declared down by {by}"));
    }
    Ok(world)
}

impl Chaos {
    fn pass(&mut self, length: Duration) {
        let until = self.world.now + length;
        while let Some(at) = self.ends.iter().map(|(at, _)| *at).min().filter(|at| *at <= until) {
            self.world.pass(at - self.world.now);
            let (due, later) = std::mem::take(&mut self.ends).into_iter().partition(|(end, _)| *end <= at);
            self.ends = later;
            for (_, end) in due {
                self.end(end);
            }
        }
        self.world.pass(until - self.world.now);
    }

    fn end(&mut self, end: End) {
        match end {
            End::Partition(cuts) => {
                for cut in cuts {
                    self.world.net.partitions.remove(&cut);
                }
                self.world.watch_links();
            }
            End::Restart(node) => self.restart(node),
            End::Loss => self.world.net.loss_percent = 0,
        }
    }

    fn restart(&mut self, node: u16) {
        self.world.kill(node);
        let generation = &mut self.generations[usize::from(node)];
        *generation += 1;
        self.world.start(node, *generation);
    }

    fn inject_fault(&mut self) {
        let (one, other) = (pick(&mut self.rng, self.nodes), pick(&mut self.rng, self.nodes));
        let length = self.rng.between(ms(200), seconds(12));
        let end = self.world.now + length;
        match self.rng.below(8) {
            0 if self.world.nodes.contains_key(&one) => self.world.pause(one, length),
            1 => {
                self.world.kill(one);
                self.ends.push((end, End::Restart(one)));
            }
            2 => self.restart(one),
            3 => self.partition(vec![(one, other), (other, one)], end),
            4 => self.partition(vec![(one, other)], end),
            5 => self.split_half(end),
            6 => self.partition((0..self.nodes).flat_map(|node| [(one, node), (node, one)]).collect(), end),
            _ => {
                self.world.net.loss_percent = 10 * self.rng.below(4);
                self.ends.push((end, End::Loss));
            }
        }
    }

    fn split_half(&mut self, end: std::time::Instant) {
        let side: Side = (0..self.nodes).filter(|_| self.rng.below(2) == 0).collect();
        self.partition(paths_across(&side, self.nodes), end);
    }

    fn partition(&mut self, cuts: Vec<(u16, u16)>, end: std::time::Instant) {
        let cuts: Vec<(u16, u16)> = cuts.into_iter().filter(|(one, other)| one != other).collect();
        self.world.net.partitions.extend(&cuts);
        self.world.watch_links();
        self.ends.push((end, End::Partition(cuts)));
    }

    /// Ends all faults. Each crashed node randomly restarts or stays down.
    fn end_all_faults(&mut self) {
        for (_, end) in std::mem::take(&mut self.ends) {
            match end {
                End::Restart(_) if self.rng.below(2) == 0 => {}
                End::Restart(_) | End::Partition(_) | End::Loss => self.end(end),
            }
        }
        self.world.net.loss_percent = 0;
        self.world.heal();
    }
}

/// Waits up to `limit` until every node sees exactly the running processes.
fn converge(world: &mut World, limit: Duration) -> Result<Duration, String> {
    world.wait(limit, World::has_converged).ok_or_else(|| format!("not converged after {limit:?}:{}", views(world)))
}

fn no_false_deaths(world: &World, excused: impl Fn(u16) -> bool) -> Result<(), String> {
    let wrong: Vec<_> = world.deaths.iter().filter(|death| death.false_positive && !excused(death.of)).collect();
    if let Some(first) = wrong.first() {
        return Err(format!("{} false deaths; first: {} by {}", wrong.len(), first.of, first.by));
    }
    match world.renewals.iter().find(|node| !excused(**node)) {
        Some(node) => Err(format!("{node} rejoined although no node had declared it down")),
        None => Ok(()),
    }
}

/// Checks the invariants that hold in every scenario.
fn check_invariants(world: World) -> Result<World, String> {
    if !world.gave_up.is_empty() {
        return Err(format!("processes stopped because they appeared to be started twice: {:?}", world.gave_up));
    }
    match world.invalid_views.first() {
        Some(invalid) => Err(invalid.clone()),
        None => Ok(world),
    }
}

fn views(world: &World) -> String {
    let mut out = String::new();
    for node in world.nodes.values() {
        let view = node.membership.view();
        let seen: Vec<_> = view.members.iter().map(|member| (member.node.0, member.generation)).collect();
        let me = node.membership.identity();
        let links: Vec<_> = node.links.keys().collect();
        // Writing into a string cannot fail.
        let _ = write!(out, "\n  {}.{} sees {seen:?}, links {links:?}", me.node, me.generation);
    }
    out
}

fn pick(rng: &mut SplitMix, nodes: u16) -> u16 {
    u16::try_from(rng.below(u64::from(nodes))).unwrap_or(0)
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
