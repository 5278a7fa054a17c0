//! The simulator's scenarios. A single fault must lose nothing. Overlapping faults may end an epoch, but must violate
//! no guarantee.
//!
//! Each scenario runs with several seeds. A failing seed prints the end of its trace and the command that replays it.

use super::*;
use disasters::Disaster;
use faults::Fault;

/// The guarantees for one fault on one of three nodes: no loss and no change of epoch.
const STRICT: Guarantees = Guarantees { strict: true, loss_window: None, max_wait: Some(3_000) };
/// `STRICT` without a limit on latency.
const PATIENT: Guarantees = Guarantees { max_wait: None, ..STRICT };
/// The guarantees for multiple faults: an epoch may end, and an acked message may be lost only with all nodes that held
/// it.
const LENIENT: Guarantees = Guarantees { strict: false, loss_window: None, max_wait: None };
/// An epoch may end, but an acked message may be lost only if a fault destroyed its last durable copy.
const EXACT: Guarantees = Guarantees { loss_window: Some(0), ..LENIENT };

/// The base plan: three nodes with publishers and members, and no faults.
const QUIET: Plan = Plan {
    nodes: 3,
    begins_with: 3,
    ends_with: 3,
    zones: 0,
    rooms: 2,
    slots: 1,
    publishers: 4,
    members: 5,
    every: 150,
    volatile_every: 0,
    delay: 60,
    requests_lost: 0,
    faults: &[],
    fault_every: 1_000,
    faults_until: 0,
    volumes_lost: false,
    syncs: false,
    rules: STRICT,
};

impl Plan {
    /// This plan on a cluster of constant size.
    fn on(self, nodes: usize) -> Plan {
        Plan { nodes, begins_with: nodes, ends_with: nodes, ..self }
    }
}

/// A named scenario: its plan, and the script that runs once the cluster has converged.
struct Run {
    name: &'static str,
    plan: fn(&mut SplitMix) -> Plan,
    script: fn(&mut Simulation) -> Option<()>,
}

pub(super) const OWNER: usize = 0;
pub(super) const REPLICA: usize = 1;
pub(super) const WITNESS: usize = 2;

/// All scenarios.
const RUNS: &[Run] = &[
    Run { name: "quiet", plan: |_| QUIET, script: |sim| sim.pass(10_000) },
    Run { name: "kill-owner", plan: |_| QUIET, script: |sim| sim.kill(OWNER) },
    Run { name: "kill-replica", plan: |_| QUIET, script: |sim| sim.kill(REPLICA) },
    Run { name: "kill-witness", plan: |_| QUIET, script: |sim| sim.kill(WITNESS) },
    Run { name: "pause-owner", plan: |_| QUIET, script: |sim| sim.pause_role(OWNER) },
    Run { name: "pause-replica", plan: |_| QUIET, script: |sim| sim.pause_role(REPLICA) },
    Run { name: "pause-witness", plan: |_| QUIET, script: |sim| sim.pause_role(WITNESS) },
    Run { name: "blink-owner", plan: |_| QUIET, script: |sim| sim.isolate_role(OWNER, 100, 1_500) },
    Run { name: "blink-replica", plan: |_| QUIET, script: |sim| sim.isolate_role(REPLICA, 100, 1_500) },
    Run { name: "blink-witness", plan: |_| QUIET, script: |sim| sim.isolate_role(WITNESS, 100, 1_500) },
    Run { name: "cut-owner", plan: |_| cut(), script: |sim| sim.isolate_role(OWNER, 2_000, 12_000) },
    Run { name: "cut-replica", plan: |_| cut(), script: |sim| sim.isolate_role(REPLICA, 2_000, 12_000) },
    Run { name: "cut-witness", plan: |_| cut(), script: |sim| sim.isolate_role(WITNESS, 2_000, 12_000) },
    Run { name: "link-to-replica", plan: |_| QUIET, script: |sim| sim.cut_link(REPLICA, OWNER) },
    Run { name: "link-to-witness", plan: |_| QUIET, script: |sim| sim.cut_link(WITNESS, OWNER) },
    Run { name: "link-of-others", plan: |_| QUIET, script: |sim| sim.cut_link(WITNESS, REPLICA) },
    Run { name: "drain-owner", plan: |_| drained(), script: |sim| sim.drain_role(OWNER) },
    Run { name: "drain-replica", plan: |_| drained(), script: |sim| sim.drain_role(REPLICA) },
    Run { name: "drain-witness", plan: |_| drained(), script: |sim| sim.drain_role(WITNESS) },
    Run { name: "restart-each", plan: |_| several(), script: Simulation::restart_each },
    Run { name: "kill-each", plan: |_| several(), script: Simulation::kill_each },
    Run { name: "scale", plan: |_| Plan { nodes: 5, ends_with: 3, ..several() }, script: Simulation::scale },
    Run { name: "kill-moving", plan: |_| moving(), script: |sim| sim.while_moving(Simulation::kill_any) },
    Run { name: "pause-moving", plan: |_| moving(), script: |sim| sim.while_moving(Simulation::pause_any) },
    Run {
        name: "kill-copied",
        plan: |_| Plan { delay: SLOW, ..moving() },
        script: |sim| sim.during_backfill(|copying| copying.contacted, |sim, copying| sim.kill_any(copying.owner)),
    },
    Run {
        name: "pause-unmet",
        plan: |_| Plan { delay: SLOW, ..moving() },
        script: |sim| sim.during_backfill(|copying| !copying.contacted, Simulation::pause_briefly),
    },
    Run {
        name: "late-term-start",
        plan: |_| Plan { delay: SLOW, rules: PATIENT, ..moving() },
        script: |sim| sim.during_backfill(|copying| !copying.contacted, Simulation::delay_owner_contact),
    },
    Run { name: "kill-owner-slow", plan: |_| slow(), script: |sim| sim.kill(OWNER) },
    Run { name: "link-to-replica-slow", plan: |_| slow(), script: |sim| sim.cut_link(REPLICA, OWNER) },
    Run { name: "full-lanes", plan: |_| full_lanes(), script: Simulation::inject_random_faults },
    Run { name: "drain-unnoticed", plan: |_| blocked_lane(), script: Simulation::drain_witness_unnoticed },
    Run { name: "halves", plan: |_| halves(), script: Simulation::partition_in_halves },
    Run { name: "isolate-all", plan: |_| Plan { rules: EXACT, ..several() }, script: Simulation::isolate_all },
    Run {
        name: "isolate-all-slow",
        plan: |_| Plan { delay: SLOW, rules: EXACT, ..several() },
        script: Simulation::isolate_all,
    },
    Run {
        name: "isolate-all-of-five",
        plan: |_| Plan { rules: EXACT, ..several().on(5) },
        script: Simulation::isolate_all,
    },
    Run {
        name: "two-disks-return",
        plan: |_| Plan { rooms: 6, slots: 2, publishers: 8, ..black_out() },
        script: Simulation::return_two_disks,
    },
    Run {
        name: "cut-deletions",
        plan: |_| Plan { rules: LENIENT, ..several() },
        script: Simulation::delete_while_partitioned,
    },
    Run { name: "heal-stall", plan: |_| Plan { rules: LENIENT, ..several() }, script: Simulation::stall_while_healing },
    Run { name: "black-out", plan: |_| black_out(), script: Simulation::black_out },
    Run { name: "replace-disks", plan: |_| filled(), script: Simulation::replace_disks },
    Run {
        name: "lost-store-moving",
        plan: |_| Plan { nodes: 4, ..filled() },
        script: Simulation::lose_store_while_moving,
    },
    Run { name: "drain-failed-store", plan: |_| filled().on(4), script: Simulation::drain_beside_failed_store },
    Run { name: "catch-up", plan: |_| filled(), script: Simulation::catch_up },
    Run { name: "broken-store", plan: |_| filled(), script: Simulation::break_store },
    Run { name: "shrink", plan: |_| filled().on(5), script: Simulation::shrink },
    Run {
        name: "idle-full-stop",
        plan: |_| Plan { members: 0, ..filled() },
        script: Simulation::replace_disks_after_full_stop,
    },
    Run { name: "full-stop", plan: |_| Plan { nodes: 5, rules: PATIENT, ..several() }, script: Simulation::full_stop },
    Run {
        name: "full-stop-after-restart",
        plan: |_| Plan { rooms: 12, slots: 12, publishers: 12, every: 600, rules: PATIENT, ..several().on(5) },
        script: Simulation::full_stop_after_restart,
    },
    Run { name: "lose-zone", plan: |_| zoned(), script: Simulation::lose_zones },
    Run { name: "restart-in-zone", plan: |_| zoned(), script: Simulation::restart_in_zone },
    Run {
        name: "lose-one-of-two-zones",
        plan: |_| Plan { zones: 2, rules: EXACT, ..zoned() },
        script: Simulation::lose_one_of_two_zones,
    },
    Run { name: "power-cuts", plan: synced, script: Simulation::cut_power },
    Run {
        name: "power-cuts-alone",
        plan: |_| Plan { syncs: true, rules: EXACT, ..one() },
        script: Simulation::cut_power,
    },
    Run { name: "double-crashes", plan: synced, script: |sim| sim.suffer(&[Disaster::TwoCrashes]) },
    Run { name: "old-copies", plan: synced, script: |sim| sim.suffer(&[Disaster::OldCopies]) },
    Run { name: "damaged-records", plan: synced, script: |sim| sim.suffer(&[Disaster::Damage]) },
    Run { name: "full-disks", plan: synced, script: |sim| sim.suffer(&[Disaster::FullDisks]) },
    Run { name: "disasters", plan: synced, script: |sim| sim.suffer(disasters::ALL) },
    Run { name: "two-nodes", plan: |_| two(), script: Simulation::fault_one_of_two },
    Run { name: "one-node", plan: |_| one(), script: Simulation::restart_one },
    Run { name: "jumpy", plan: jumpy, script: Simulation::inject_random_faults },
    Run { name: "chatter", plan: chatter, script: Simulation::inject_random_faults },
    Run { name: "chatter-owner", plan: |_| Plan { volatile_every: 50, ..QUIET }, script: |sim| sim.kill(OWNER) },
    Run { name: "storm", plan: storm, script: Simulation::inject_random_faults },
];

/// A partition. The minority side continues in its own epoch, which may change the epoch but must lose no message.
fn cut() -> Plan {
    Plan { rules: Guarantees { max_wait: Some(3_000), ..LENIENT }, ..QUIET }
}

fn drained() -> Plan {
    Plan { rules: Guarantees { max_wait: Some(1_000), ..STRICT }, ..QUIET }
}

/// A maximum network delay just short of what would trigger a failover. A delayed frame also delays the rest of its
/// lane.
const SLOW: Ms = 400;

/// Slow round trips with many frames in flight.
fn slow() -> Plan {
    Plan { delay: SLOW, every: 60, members: 12, rules: PATIENT, ..QUIET }
}

/// Full lanes with many frames in flight. A slow node commits several frames at once, and the lane may be full for only
/// the first.
fn full_lanes() -> Plan {
    let (faults, calm, storm_until) = (&[Fault::Full, Fault::Full, Fault::Slow], 150, 18_000);
    Plan { rooms: 1, publishers: 8, faults, fault_every: calm, faults_until: storm_until, rules: LENIENT, ..slow() }
}

/// A lane is full for six seconds, and publishes must not wait much longer than that.
fn blocked_lane() -> Plan {
    Plan { rules: Guarantees { max_wait: Some(9_000), ..LENIENT }, ..QUIET.on(4) }
}

/// Three nodes on each side of a partition, so that both sides can form a full replica set.
fn halves() -> Plan {
    Plan { members: 12, rules: LENIENT, ..QUIET.on(6) }
}

/// Three to five nodes that sync, so that the checker knows exactly what each room must hold.
fn synced(rng: &mut SplitMix) -> Plan {
    let nodes = 3 + usize::try_from(rng.below(4).saturating_sub(1)).unwrap();
    Plan { rooms: 4, slots: 2, every: 500, syncs: true, rules: EXACT, ..QUIET.on(nodes) }
}

/// Six nodes in three zones.
fn zoned() -> Plan {
    Plan { zones: 3, rooms: 8, slots: 8, publishers: 8, ..several().on(6) }
}

fn several() -> Plan {
    Plan { rooms: 6, slots: 3, publishers: 6, members: 8, every: 300, ..QUIET }
}

/// Publishers fill twelve slots with much more history than a store's queue holds.
fn filled() -> Plan {
    Plan { rooms: 12, slots: 12, publishers: 12, members: 4, every: 50, delay: 20, rules: PATIENT, ..QUIET }
}

/// A fourth node joins, and slots move to it.
fn moving() -> Plan {
    Plan { nodes: 4, rooms: 12, slots: 8, ..several() }
}

/// All nodes are killed. Messages acked just before may not be on any disk yet.
fn black_out() -> Plan {
    Plan { rules: Guarantees { loss_window: Some(250), ..LENIENT }, ..QUIET }
}

/// Two nodes, which cannot distinguish a crash from a partition.
fn two() -> Plan {
    Plan { rules: LENIENT, ..QUIET.on(2) }
}

/// A single node, which may lose the messages acked in the last 250 ms before a crash.
fn one() -> Plan {
    let rules = Guarantees { loss_window: Some(250), ..LENIENT };
    Plan { rules, ..QUIET.on(1) }
}

/// No crashes or lost disks, but frequent broken links, pauses and full lanes.
fn jumpy(rng: &mut SplitMix) -> Plan {
    use Fault::{Break, Full, Pause, Slow};
    Plan { faults: &[Break, Break, Full, Slow, Pause], fault_every: 900, volumes_lost: false, ..storm(rng) }
}

/// The `jumpy` plan with volatile messages added.
fn chatter(rng: &mut SplitMix) -> Plan {
    Plan { volatile_every: 50, ..jumpy(rng) }
}

/// A random cluster and workload, with all kinds of faults.
fn storm(rng: &mut SplitMix) -> Plan {
    let mut some = |least: u64, most: u64| usize::try_from(least + rng.below(most - least + 1)).unwrap();
    let nodes = some(2, 5).max(3).min(some(3, 5));
    let rooms = match some(0, 3) {
        0 => some(10, 40),
        _ => some(1, 6),
    };
    Plan {
        rooms,
        slots: some(1, 4).min(rooms),
        publishers: some(3, 8),
        members: some(4, 10),
        every: 200,
        faults: faults::ALL,
        fault_every: [800, 3_000, 8_000][some(0, 2)],
        faults_until: 40_000,
        requests_lost: 20,
        volumes_lost: some(0, 1) == 0,
        rules: LENIENT,
        ..QUIET.on(nodes)
    }
}

impl Simulation {
    /// The node that has this role in the first slot of a converged cluster.
    pub(super) fn node_in_role(&self, role: usize) -> usize {
        let up: Vec<NodeId> = self.running_nodes().into_iter().map(node_id).collect();
        usize::from(detector::table(&up, self.zones()).replica_set(self.rooms[0].slot())[role].unwrap().0)
    }

    /// Runs the workload for a random time of up to two seconds.
    pub(super) fn run_random_time(&mut self) -> Option<()> {
        let wait = self.rng.below(2_000);
        self.pass(wait)
    }

    fn kill(&mut self, role: usize) -> Option<()> {
        self.run_random_time()?;
        let away = [200 + self.rng.below(2_000), 4_000 + self.rng.below(6_000)][usize::from(self.rng.below(2) == 0)];
        let volume = self.rng.below(3) == 0;
        self.crash(self.node_in_role(role), away, volume);
        self.pass(12_000)
    }

    fn pause_role(&mut self, role: usize) -> Option<()> {
        self.run_random_time()?;
        let lasts = [100 + self.rng.below(2_000), 2_000 + self.rng.below(13_000)][usize::from(self.rng.below(2) == 0)];
        self.pause(self.node_in_role(role), lasts);
        self.pass(lasts + 3_000)
    }

    fn isolate_role(&mut self, role: usize, least: Ms, most: Ms) -> Option<()> {
        self.run_random_time()?;
        let (at, lasts) = (self.node_in_role(role), least + self.rng.below(most - least));
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            self.partition(at, other, lasts);
        }
        self.pass(lasts + 3_000)
    }

    /// Partitions two nodes from each other, while the third reaches both.
    fn cut_link(&mut self, role: usize, other: usize) -> Option<()> {
        self.run_random_time()?;
        let lasts = 500 + self.rng.below(9_000);
        self.partition(self.node_in_role(role), self.node_in_role(other), lasts);
        self.pass(lasts + 3_000)
    }

    fn drain_role(&mut self, role: usize) -> Option<()> {
        self.run_random_time()?;
        let away = 500 + self.rng.below(6_000);
        self.drain(self.node_in_role(role), away);
        self.pass(14_000)
    }

    fn recover(&mut self) -> Option<()> {
        self.pass(3_000)?;
        self.converge(convergence::CONVERGES_WITHIN)
    }

    /// Drains and restarts each node in turn, as in a rolling update.
    fn restart_each(&mut self) -> Option<()> {
        for at in 0..self.nodes.len() {
            let away = 500 + self.rng.below(2_000);
            self.drain(at, away);
            self.recover()?;
        }
        Some(())
    }

    /// Kills each node in turn, after the cluster has recovered from the previous crash.
    fn kill_each(&mut self) -> Option<()> {
        for at in 0..self.nodes.len() {
            let (away, volume) = (200 + self.rng.below(5_000), self.rng.below(2) == 0);
            self.crash(at, away, volume);
            self.recover()?;
        }
        Some(())
    }

    /// Scales the cluster from three nodes to five, and then down to two.
    fn scale(&mut self) -> Option<()> {
        self.plan.ends_with = 5;
        self.start(3);
        self.start(4);
        self.converge(convergence::CONVERGES_WITHIN)?;
        for at in [4, 0, 3] {
            self.plan.ends_with = self.plan.ends_with.min(at.max(2));
            self.drain(at, if at == 0 { 2_000 } else { Ms::MAX });
            self.recover()?;
        }
        self.plan.ends_with = 2;
        self.drain(2, Ms::MAX);
        self.recover()
    }

    /// Starts a fourth node, and injects a fault into a random node while slots move.
    fn while_moving(&mut self, happens: fn(&mut Simulation, usize)) -> Option<()> {
        self.plan.ends_with = 4;
        self.start(3);
        // The other nodes add the new node to their views 1 to 3 s after its start.
        let wait = 800 + self.rng.below(3_000);
        self.pass(wait)?;
        let at = self.any_node();
        happens(self, at);
        self.pass(16_000)
    }

    fn kill_any(&mut self, at: usize) {
        let away = 200 + self.rng.below(8_000);
        let volume = self.rng.below(3) == 0;
        self.crash(at, away, volume);
    }

    fn pause_any(&mut self, at: usize) {
        let lasts = 100 + self.rng.below(9_000);
        self.pause(at, lasts);
    }

    /// Kills one node, and much later the others at once. All restart with their disks, and the first to start may not
    /// have the longest log.
    fn black_out(&mut self) -> Option<()> {
        let first = self.any_node();
        self.crash(first, Ms::MAX, false);
        let alone = 4_000 + self.rng.below(6_000);
        self.pass(alone)?;
        for at in (0..self.nodes.len()).filter(|at| *at != first) {
            let away = 500 + self.rng.below(4_000);
            self.crash(at, away, false);
        }
        self.start(first);
        self.pass(20_000)
    }

    fn fault_one_of_two(&mut self) -> Option<()> {
        let at = self.any_node();
        match self.rng.below(4) {
            0 => self.crash(at, 3_000, true),
            1 => self.pause(at, 4_000),
            2 => self.partition(0, 1, 9_000),
            _ => self.drain(at, 2_000),
        }
        self.pass(14_000)
    }

    fn restart_one(&mut self) -> Option<()> {
        self.run_random_time()?;
        match self.rng.below(2) {
            0 => self.crash(0, 1_000, false),
            _ => self.drain(0, 1_000),
        }
        self.pass(8_000)
    }

    fn inject_random_faults(&mut self) -> Option<()> {
        self.schedule(0, Event::InjectFault);
        let rest = self.plan.faults_until.saturating_sub(self.now);
        self.pass(rest)
    }

    /// Each room's epoch as its members know it; 0 for a room without members.
    fn epochs(&self) -> Vec<u64> {
        let of = |room| self.members.iter().find(|member| member.room == room && member.segment.is_some());
        (0..self.rooms.len())
            .map(|room| of(room).and_then(|member| member.segment.as_ref()).map_or(0, |stretch| stretch.epoch))
            .collect()
    }
}

/// Runs a scenario, and returns the simulation in its final state.
fn play(run: &Run, seed: u64, written: bool) -> Simulation {
    let plan = (run.plan)(&mut SplitMix::new(seed));
    let mut sim = Simulation::new(seed, plan, written);
    run_scenario(&mut sim, run);
    sim.counts.insert("terms", sim.terms.len() as u64);
    sim.counts.insert("lost with all holders", sim.checker.lost as u64);
    sim.counts.insert("longest wait, ms", sim.checker.longest_wait(0));
    sim
}

/// Runs a scenario: warm-up, faults, recovery and the final checks.
fn run_scenario(sim: &mut Simulation, run: &Run) -> Option<()> {
    let Guarantees { strict, max_wait: pause, loss_window: _ } = sim.plan.rules;
    sim.pass(6_000)?;
    sim.converge(convergence::CONVERGES_WITHIN)?;
    sim.full = sim.plan.nodes > 2;
    let epochs = sim.epochs();
    sim.pass(500)?;
    let from = sim.now;
    (run.script)(sim);
    sim.checker.violations.is_empty().then_some(())?;
    sim.end_faults();
    sim.pass(3_000)?;
    sim.publishing = false;
    sim.converge(convergence::CONVERGES_WITHIN)?;
    sim.pass(1_000)?;
    if sim.plan.volatile_every > 0 {
        sim.check_volatile_delivery()?;
    }
    let finals = sim.final_checks();
    // For a room without members, take the epoch from its publishers' acks.
    let acked_in = |room: usize| {
        let acks = sim.checker.messages.values().filter(|record| record.room == room).filter_map(|record| record.ack);
        acks.filter(|(_, at)| *at >= from).min_by_key(|(_, at)| *at)
    };
    let known = |(room, epoch): (usize, u64)| {
        if epoch == 0 { acked_in(room).map_or(0, |(position, _)| position.lineage) } else { epoch }
    };
    let epochs: Vec<u64> = epochs.into_iter().enumerate().map(known).collect();
    let ended = epochs.iter().zip(&finals).position(|(before, after)| *before != 0 && before != after);
    let clean = sim.nodes.len() == 1 && sim.checker.crashes.is_empty();
    if let (Some(room), true) = (ended, strict || clean) {
        sim.checker.report(format!("epoch: room {room} had {:x} and has {:x}", epochs[room], finals[room]));
    }
    let longest = sim.checker.longest_wait(from);
    if pause.is_some_and(|most| longest > most) {
        sim.checker.report(format!("latency: a publisher on a healthy node waited {longest} ms"));
    }
    Some(())
}

/// Runs a scenario with each seed, and returns the summed counters. Panics at the first failing seed, with its trace
/// and the command that replays it.
fn check(name: &str, seeds: std::ops::Range<u64>) -> BTreeMap<&'static str, u64> {
    let run = RUNS.iter().find(|run| run.name == name).unwrap();
    let mut sums: BTreeMap<&'static str, u64> = BTreeMap::new();
    let mut total = 0;
    for seed in seeds.clone() {
        let sim = play(run, seed, false);
        let broken = &sim.checker.violations;
        if !broken.is_empty() {
            play(run, seed, true).trace.lines().for_each(|line| println!("{line}"));
            let (count, first) = (broken.len(), broken.iter().take(6).collect::<Vec<_>>());
            panic!(
                "{name}, seed {seed}: {count} broken: {first:#?}\nagain: cargo xtask sim slot --run {name} --first {seed} --seeds 1"
            );
        }
        total += sim.now;
        for (what, times) in sim.counts {
            let sum = sums.entry(what).or_default();
            *sum = if what.starts_with("longest") { times.max(*sum) } else { *sum + times };
        }
    }
    println!("{name}: {} seeds, {} virtual seconds: {sums:?}", seeds.count(), total / 1_000);
    sums
}

/// Fixed seeds, so that every build runs the same simulations.
const SEEDS: std::ops::Range<u64> = 1..11;

/// Asserts that scenarios are deterministic. `of` selects one half of them, to keep each test short.
fn assert_deterministic(of: usize) {
    for run in RUNS.iter().skip(of).step_by(2) {
        assert_eq!(play(run, 1, false).trace.digest(), play(run, 1, true).trace.digest(), "{}", run.name);
    }
}

#[test]
fn equal_seeds_give_equal_traces() {
    assert_deterministic(0);
}

#[test]
fn equal_seeds_give_equal_traces_in_the_other_runs() {
    assert_deterministic(1);
}

#[test]
fn a_cluster_without_faults_meets_all_guarantees() {
    let sums = check("quiet", 1..4);
    assert!(sums["acked"] > 300 && !sums.contains_key("gaps"), "{sums:?}");
}

#[test]
fn one_node_may_die_at_any_moment() {
    for name in ["kill-owner", "kill-replica", "kill-witness"] {
        let sums = check(name, SEEDS);
        assert!(sums["crashes"] == 10 && sums["recovered"] > 0 && sums["terms"] > 10, "{name}: {sums:?}");
    }
}

#[test]
fn one_node_may_pause_at_any_moment() {
    for name in ["pause-owner", "pause-replica", "pause-witness"] {
        assert_eq!(check(name, SEEDS)["pauses"], 10, "{name}");
    }
}

#[test]
fn one_node_may_be_partitioned_at_any_moment() {
    for name in ["blink-owner", "blink-replica", "blink-witness", "cut-owner", "cut-replica", "cut-witness"] {
        assert_eq!(check(name, SEEDS)["cuts"], 20, "{name}");
    }
}

#[test]
fn a_publish_that_waited_in_a_link_through_a_partition_keeps_its_place_in_the_merge() {
    for seed in [4, 18] {
        check("cut-replica", seed..seed + 1);
    }
}

#[test]
fn one_link_may_be_cut_at_any_moment() {
    for name in ["link-to-replica", "link-to-witness", "link-of-others"] {
        assert_eq!(check(name, SEEDS)["cuts"], 10, "{name}");
    }
}

#[test]
fn one_node_may_be_drained_at_any_moment() {
    for name in ["drain-owner", "drain-replica", "drain-witness"] {
        assert_eq!(check(name, SEEDS)["clean stops"], 10, "{name}");
    }
}

#[test]
fn nodes_may_restart_join_and_leave_in_turn() {
    for name in ["restart-each", "kill-each", "scale"] {
        assert!(check(name, 1..5)["starts"] > 12, "{name}");
    }
}

#[test]
fn one_node_may_fail_while_slots_move() {
    for name in ["kill-moving", "pause-moving"] {
        assert!(check(name, SEEDS)["starts"] >= 40, "{name}");
    }
}

#[test]
fn clusters_of_one_and_two_nodes_meet_their_weaker_guarantees() {
    for name in ["two-nodes", "one-node"] {
        assert!(check(name, SEEDS)["acked"] > 1_000, "{name}");
    }
}

#[test]
fn frequent_link_faults_and_pauses_violate_no_guarantee() {
    let sums = check("jumpy", 1..9);
    assert!(sums["acked"] > 1_000 && sums["pauses"] > 5 && sums["terms"] > 20, "{sums:?}");
}

#[test]
fn volatile_messages_arrive_at_most_once_and_always_without_faults() {
    for name in ["chatter", "chatter-owner"] {
        let sums = check(name, SEEDS);
        assert!(
            sums["volatile published"] > 1_000 && sums["volatile delivered"] > sums["volatile published"],
            "{name}: {sums:?}"
        );
    }
}

#[test]
fn all_nodes_may_die_and_nothing_is_lost_that_is_on_a_disk() {
    let sums = check("black-out", SEEDS);
    assert!(sums["crashes"] == 30 && sums["acked"] > 1_000, "{sums:?}");
}

#[test]
fn slow_stores_are_backfilled_without_overflow_and_safe_means_two_durable_copies() {
    assert!(check("replace-disks", 1..4)["safe again"] >= 9);
}

#[test]
fn a_node_that_returns_with_its_disk_fetches_only_what_it_missed() {
    let sums = check("catch-up", 1..5);
    assert!(sums["crashes"] > 0 && sums["clean stops"] > 0, "{sums:?}");
}

#[test]
fn slots_move_away_from_a_store_that_fails_or_loses_its_content() {
    let sums = check("broken-store", 1..5);
    assert!((1..4).contains(&sums["full disks"]), "{sums:?}");
}

#[test]
fn a_broken_store_costs_no_history_and_blocks_no_drain_while_slots_move() {
    for name in ["lost-store-moving", "drain-failed-store"] {
        assert!(check(name, 1..3)["safe again"] >= 4, "{name}");
    }
}

#[test]
fn nodes_that_drain_at_once_stay_for_as_long_as_the_handover_advances() {
    assert!(check("shrink", 1..4)["longest drain, ms"] > 10_000);
}

#[test]
fn history_that_no_client_uses_after_a_full_stop_is_replicated() {
    assert_eq!(check("idle-full-stop", 1..4)["crashes"], 9);
}

#[test]
fn a_full_stop_keeps_every_epoch_when_a_restarted_node_misses_the_last_terms() {
    assert_eq!(check("full-stop-after-restart", 1..9)["clean stops"], 48);
}

/// In this seed a node has saved a higher term than the one in which restored nodes resume.
#[test]
fn state_from_before_a_restore_is_not_saved_again() {
    assert!(check("old-copies", 45..46)["restored disks"] > 0);
}

/// In this seed a restored log jumps past a member's position while its join reads the store.
#[test]
fn a_join_from_beyond_a_restored_log_repeats_no_message() {
    assert!(check("old-copies", 15..16)["restored disks"] > 0);
}

#[test]
fn a_full_stop_keeps_every_epoch() {
    let sums = check("full-stop", 1..21);
    assert!(sums["clean stops"] == 60 && sums["recovered"] > 100, "{sums:?}");
}

#[test]
fn a_replica_that_proposed_the_witness_ignores_its_owner() {
    let sums = check("late-term-start", SEEDS);
    assert!(sums["moments"] > 5 && sums["takeovers"] > 5, "{sums:?}");
}

#[test]
fn lost_and_late_messages_violate_no_guarantee() {
    for (name, counted) in [("full-lanes", "full lanes"), ("drain-unnoticed", "full lanes"), ("halves", "moments")] {
        let sums = check(name, 1..4);
        assert!(sums.get(counted).is_some_and(|times| *times > 1), "{name}: {sums:?}");
    }
}

#[test]
fn overlapping_faults_violate_no_guarantee() {
    let sums = check("storm", 1..9);
    assert!(sums["acked"] > 1_000 && sums["pauses"] > 5 && sums["terms"] > 20, "{sums:?}");
}

#[test]
fn merged_history_has_each_message_once_and_in_order_unless_it_was_deleted() {
    for name in ["two-disks-return", "cut-deletions"] {
        let sums = check(name, SEEDS);
        assert!(sums["copies"] > 100 && sums["deletions"] >= 5, "{name}: {sums:?}");
    }
}

#[test]
fn the_majority_keeps_its_epoch_when_one_of_its_nodes_stalls_during_a_merge() {
    assert_eq!(check("heal-stall", 1..21)["pauses"], 20);
}

#[test]
fn one_epoch_remains_after_every_node_was_partitioned_from_all_others() {
    for (name, seeds) in [("isolate-all", SEEDS), ("isolate-all-slow", SEEDS), ("isolate-all-of-five", 1..4)] {
        assert_eq!(check(name, seeds)["cuts"], 30, "{name}");
    }
}

/// In these seeds a message returns to its first node through two other epochs.
#[test]
fn a_message_that_is_merged_more_than_once_reaches_no_member_twice() {
    assert!(check("isolate-all", 25..26)["cuts"] > 0 && check("isolate-all-of-five", 26..27)["cuts"] > 0);
}

/// In these seeds two epochs receive the same publish: one after a long pause, or one with a full disk.
#[test]
fn a_publish_that_reached_two_epochs_is_neither_misplaced_nor_refused() {
    assert!(check("jumpy", 88..89)["pauses"] > 0 && check("storm", 373..374)["full disks"] > 0);
}

#[test]
fn a_zone_may_be_lost_at_any_moment_but_only_if_the_nodes_know_their_zones() {
    assert_eq!(check("lose-zone", 1..5)["crashes"], 16);
    assert_eq!(check("lose-one-of-two-zones", 1..5)["crashes"], 12);
    let unaware = Run { name: "", plan: |_| Plan { zones: 0, ..zoned() }, script: Simulation::lose_zones };
    assert!((1..5).any(|seed| !play(&unaware, seed, false).checker.violations.is_empty()));
}

#[test]
fn a_planned_move_never_puts_both_copies_in_one_zone() {
    assert!(check("restart-in-zone", 1..7)["handovers"] > 6);
}

#[test]
fn power_cuts_lose_no_acknowledged_message_but_only_with_a_sync() {
    for name in ["power-cuts", "power-cuts-alone"] {
        let sums = check(name, SEEDS);
        assert!(sums["crashes"] >= 20 && sums["lost with all holders"] == 0, "{name}: {sums:?}");
    }
    let unsynced = Run { name: "", plan: |_| Plan { rules: EXACT, ..one() }, script: Simulation::cut_power };
    assert!(
        SEEDS.flat_map(|seed| play(&unsynced, seed, false).checker.violations).any(|what| what.starts_with("lost"))
    );
}

#[test]
fn history_is_exact_after_double_crashes_restores_damage_and_full_disks() {
    let sums = check("disasters", 1..21);
    for what in ["crashes", "restored disks", "damaged disks", "full disks", "deletions"] {
        assert!(sums[what] >= 10, "{sums:?}");
    }
}

/// The entry point of `cargo xtask sim slot`.
#[test]
#[ignore = "runs the seeds that `cargo xtask sim slot` passes in"]
fn explore() {
    let number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let (first, seeds) = (number("SIM_FIRST").unwrap_or(1), number("SIM_SEEDS").unwrap_or(20));
    let wanted = std::env::var("SIM_RUN").unwrap_or_default();
    let runs = || RUNS.iter().filter(|run| wanted.is_empty() || wanted == run.name);
    assert!(
        runs().next().is_some(),
        "no run is named {wanted}; there are {:?}",
        RUNS.iter().map(|run| run.name).collect::<Vec<_>>()
    );
    for run in runs() {
        check(run.name, first..first + seeds);
    }
}
